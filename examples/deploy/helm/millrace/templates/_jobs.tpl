{{/*
A step is one command that talks to the cluster, as a dictionary with its name and args, and optionally its volumes,
mounts and envFrom. These templates return steps as JSON, or nothing if there is nothing to do.
*/}}

{{- define "millrace.scaleStep" -}}
{{- $nodes := include "millrace.ids" (list . .Values.replicas) -}}
{{- $voters := include "millrace.ids" (list . (include "millrace.voters" .)) -}}
{{- $wait := printf "--wait=%ds" (int .Values.jobs.waitSeconds) -}}
{{ dict "name" "scale" "args" (list "cluster" "scale" (print "--nodes=" $nodes) (print "--voters=" $voters) $wait) | toJson }}
{{- end }}

{{/* The Job reads the passwords itself. A running node could still see the former content of a Secret. */}}
{{- define "millrace.passwordsStep" -}}
{{- $sources := list -}}
{{- range $name, $user := .Values.users -}}
  {{- with $user.passwordSecret -}}
    {{- $item := dict "key" (.key | default "password") "path" $name -}}
    {{- $sources = append $sources (dict "secret" (dict "name" .name "items" (list $item))) -}}
  {{- end -}}
{{- end -}}
{{- if $sources -}}
  {{- $volumes := list (dict "name" "passwords" "projected" (dict "sources" $sources)) -}}
  {{- $mounts := list (dict "name" "passwords" "mountPath" "/passwords" "readOnly" true) -}}
  {{- dict "name" "passwords" "args" (list "user" "set-passwords" "/passwords") "volumes" $volumes "mounts" $mounts | toJson -}}
{{- end -}}
{{- end }}

{{/*
Takes the root, the name of a step, and its first arguments. Adds the directories with the files. Each source has its
own, so that no file hides another one with the same name.
*/}}
{{- define "millrace.stepWithFiles" -}}
{{- $root := first . -}}
{{- $args := last . -}}
{{- $volumes := list -}}
{{- $mounts := list -}}
{{- if or $root.Values.files $root.Values.users -}}
  {{- $args = append $args "/values" -}}
  {{- $volumes = append $volumes (dict "name" "files" "secret" (dict "secretName" (print (include "millrace.name" $root) "-files"))) -}}
  {{- $mounts = append $mounts (dict "name" "files" "mountPath" "/values" "readOnly" true) -}}
{{- end -}}
{{- range $index, $name := $root.Values.filesFrom -}}
  {{- $args = append $args (print "/configmaps/" $name) -}}
  {{- $volumes = append $volumes (dict "name" (print "files-" $index) "configMap" (dict "name" $name)) -}}
  {{- $mounts = append $mounts (dict "name" (print "files-" $index) "mountPath" (last $args) "readOnly" true) -}}
{{- end -}}
{{- dict "name" (index . 1) "args" $args "volumes" $volumes "mounts" $mounts | toJson -}}
{{- end }}

{{- define "millrace.applyStep" -}}
{{- if or .Values.files .Values.users .Values.filesFrom -}}
  {{- $args := .Values.jobs.allowRemoval | default false | ternary (list "apply" "--allow-removal") (list "apply") -}}
  {{- include "millrace.stepWithFiles" (list . "apply" $args) -}}
{{- end -}}
{{- end }}

{{/* It also runs without files, because the last one may just have gone. */}}
{{- define "millrace.pruneStep" -}}
{{- include "millrace.stepWithFiles" (list . "prune" (list "user" "prune" "--set=helm-chart")) -}}
{{- end }}

{{/* Takes the root and a step. */}}
{{- define "millrace.stepContainer" -}}
{{- $root := first . -}}
{{- $step := last . -}}
- name: {{ $step.name }}
  args: {{ toJson $step.args }}
  {{- include "millrace.container" $root | nindent 2 }}
  resources: {{ $root.Values.jobs.resources | default dict | toJson }}
  envFrom:
    {{- range $step.envFrom }}
    - {{ toJson . }}
    {{- end }}
    - configMapRef: { name: {{ include "millrace.name" $root }}-client, optional: {{ $step.mayBeFirst | default false }} }
  env:
    {{- include "millrace.clientEnv" $root | nindent 4 }}
    {{- range $root.Values.jobs.env }}
    - {{ toJson . }}
    {{- end }}
  volumeMounts:
    {{- include "millrace.clientMounts" $root | nindent 4 }}
    {{- range $step.mounts }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* Takes the root and a list of steps. Returns the spec of a Job that runs one after the other. */}}
{{- define "millrace.jobSpec" -}}
{{- $root := first . -}}
{{- $steps := last . -}}
{{- /* `cluster scale` repeats its requests itself. The others can meet a node that restarts. */ -}}
backoffLimit: {{ eq (first (last $steps).args) "cluster" | ternary 0 3 }}
podFailurePolicy:
  rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }]
ttlSecondsAfterFinished: 86400
template:
  metadata:
    labels:
      {{- set (include "millrace.selector" $root | fromYaml) "app.kubernetes.io/component" "job" | toYaml | nindent 6 }}
      {{- with $root.Values.jobs.podLabels }}{{ toYaml . | nindent 6 }}{{ end }}
    {{- with $root.Values.jobs.podAnnotations }}
    annotations: {{ toJson . }}
    {{- end }}
  spec:
    {{- include "millrace.pod" $root | nindent 4 }}
    restartPolicy: Never
    automountServiceAccountToken: false
    # A command can be killed at any time, and as the first process of a container it ignores SIGTERM.
    terminationGracePeriodSeconds: 1
    {{- with initial $steps }}
    initContainers:
      {{- range . }}{{ include "millrace.stepContainer" (list $root .) | nindent 6 }}{{ end }}
    {{- end }}
    containers:
      {{- include "millrace.stepContainer" (list $root (last $steps)) | nindent 6 }}
    volumes:
      {{- include "millrace.clientVolumes" (list $root ((last $steps).mayBeFirst | default false)) | nindent 6 }}
      {{- $volumes := list }}
      {{- range $steps }}{{ $volumes = concat $volumes (.volumes | default list) }}{{ end }}
      {{- range uniq $volumes }}
      - {{ toJson . }}
      {{- end }}
{{- end }}

{{/* Takes the root, the events, the place in their order, and a step. The Job stays for a day, with its log. */}}
{{- define "millrace.hook" -}}
{{- $root := first . -}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "millrace.metadata" (list $root (print "-" (last .).name)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ index . 1 }}
    helm.sh/hook-weight: {{ index . 2 | quote }}
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "millrace.jobSpec" (list $root (list (last .))) | nindent 2 }}
{{- end }}
