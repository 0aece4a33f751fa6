{{- if not .Values.offline.command -}}
{{- $before := "pre-upgrade,pre-rollback" -}}
{{- $after := "post-install,post-upgrade,post-rollback" -}}
{{- $scale := include "millrace.scaleStep" . | fromJson -}}
# Argo CD also runs the hooks of an upgrade before the first installation. The ConfigMap of the running cluster then
# does not exist, and this value stays, by which no node leaves.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millrace.metadata" (list . "-drain") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $before }}
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  RUNNING_NODES: {{ include "millrace.ids" (list . .Values.replicas) | quote }}
{{- $drain := dict "name" "drain" "args" (concat $scale.args (list "--prepare" "--from=$(RUNNING_NODES)")) "mayBeFirst" true }}
{{- $_ := set $drain "envFrom" (list (dict "configMapRef" (dict "name" (print (include "millrace.name" .) "-drain")))) }}
{{ include "millrace.hook" (list . $before 1 $drain) }}
{{ include "millrace.hook" (list . $after 1 $scale) }}
{{- $steps := list }}
{{- /* The prune is first. So an apply that fails neither delays a removal, nor leaves a password that no set records. */}}
{{- range compact (list (include "millrace.pruneStep" .) (include "millrace.passwordsStep" .) (include "millrace.applyStep" .)) }}
{{- $steps = append $steps (fromJson .) }}
{{ include "millrace.hook" (list $ $after (add1 (len $steps)) (last $steps)) }}
{{- end }}
{{- if .Values.jobs.schedule }}
{{- if not (include "millrace.applyStep" .) }}{{ fail "jobs.schedule: there is nothing to apply; set files, filesFrom or users" }}{{ end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "millrace.metadata" (list . "-apply") | nindent 2 }}
spec:
  schedule: {{ quote .Values.jobs.schedule }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      # A pod that cannot start would otherwise hold up all later ones.
      activeDeadlineSeconds: 1800
      {{- include "millrace.jobSpec" (list . $steps) | nindent 6 }}
{{- end }}
{{- end }}
