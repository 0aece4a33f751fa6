{{/* The fields that all pods have. */}}
{{- define "millrace.pod" -}}
{{- $security := .Values.podSecurityContext | default dict -}}
{{- if and (.Capabilities.APIVersions.Has "security.openshift.io/v1") (eq (int $security.fsGroup) 65532) -}}
  {{- $security = omit $security "fsGroup" -}}
{{- end -}}
# Otherwise a Service called millrace would set variables that begin with MILLRACE_.
enableServiceLinks: false
securityContext: {{ toJson $security }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "millrace.container" -}}
{{- with .Values.image -}}
{{- $tag := print ":" (.tag | default $.Chart.AppVersion) -}}
image: {{ print .repository (empty .digest | ternary $tag (print "@" .digest)) | quote }}
imagePullPolicy: {{ .pullPolicy | default "IfNotPresent" }}
{{- end }}
securityContext: {{ .Values.securityContext | default dict | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The variables by which a command finds its credentials. */}}
{{- define "millrace.clientEnv" -}}
- { name: MILLRACE_TOKEN_FILE, value: /etc/millrace/token/token }
- { name: MILLRACE_COMMAND_CONFIG, value: /etc/millrace/client/client.properties }
{{- end }}

{{/* No mount has a subPath, because Kubernetes would not update such a file. */}}
{{- define "millrace.clientMounts" -}}
- { name: token, mountPath: /etc/millrace/token, readOnly: true }
- { name: client, mountPath: /etc/millrace/client, readOnly: true }
{{- if include "millrace.tlsSecret" . }}
- { name: authority, mountPath: /etc/millrace/authority, readOnly: true }
{{- end }}
{{- end }}

{{/* Takes the root, and whether the pod may start without these volumes. */}}
{{- define "millrace.clientVolumes" -}}
{{- $root := first . -}}
- name: token
  secret:
    secretName: {{ include "millrace.tokenSecret" $root | quote }}
    items: [{ key: token, path: token }]
    optional: {{ last . }}
- name: client
  configMap: { name: {{ include "millrace.name" $root }}-client, optional: {{ last . }} }
{{- with include "millrace.authoritySecret" $root }}
- name: authority
  secret:
    secretName: {{ quote . }}
    items: [{ key: ca.crt, path: ca.crt }]
    optional: {{ last $ }}
{{- end }}
{{- end }}

{{/* The fields of a pod that reads a node file. They end with the list of its volumes, which lacks "data". */}}
{{- define "millrace.nodePod" -}}
{{ include "millrace.pod" . }}
serviceAccountName: {{ include "millrace.serviceAccount" . | quote }}
automountServiceAccountToken: {{ .Values.serviceAccount.mountToken | default false }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
volumes:
  - { name: config, configMap: { name: {{ include "millrace.name" . }}-config } }
  {{- include "millrace.clientVolumes" (list . false) | nindent 2 }}
  {{- with include "millrace.tlsSecret" . }}
  - { name: tls, secret: { secretName: {{ quote . }} } }
  {{- end }}
  {{- with .Values.clusterSecret }}
  - { name: cluster, secret: { secretName: {{ quote . }}, items: [{ key: secret, path: secret }] } }
  {{- end }}
  # The nodes let no client create a topic of these files before a Job has applied them.
  - { name: files, secret: { secretName: {{ include "millrace.name" . }}-files, optional: true } }
  {{- range $index, $name := .Values.filesFrom }}
  - { name: files-{{ $index }}, configMap: { name: {{ quote $name }}, optional: true } }
  {{- end }}
  {{- with .Values.external.tlsSecret }}
  - { name: external-tls, secret: { secretName: {{ quote . }} } }
  {{- end }}
  {{- with .Values.bucket.keySecret }}
  - { name: bucket, secret: { secretName: {{ quote . }}, items: [{ key: key, path: key }] } }
  {{- end }}
  {{- range $index, $name := .Values.secrets }}
  - { name: secret-{{ $index }}, secret: { secretName: {{ quote $name }} } }
  {{- end }}
  {{- range .Values.volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The fields of the container of such a pod. They end with the list of its variables. */}}
{{- define "millrace.nodeContainer" -}}
{{- $dirs := list "/etc/millrace/files" -}}
{{ include "millrace.container" . }}
resources: {{ .Values.resources | default dict | toJson }}
volumeMounts:
  - { name: data, mountPath: /var/lib/millrace }
  - { name: config, mountPath: /etc/millrace/config, readOnly: true }
  {{- include "millrace.clientMounts" . | nindent 2 }}
  {{- if include "millrace.tlsSecret" . }}
  - { name: tls, mountPath: /etc/millrace/tls, readOnly: true }
  {{- end }}
  {{- if .Values.clusterSecret }}
  - { name: cluster, mountPath: /etc/millrace/cluster, readOnly: true }
  {{- end }}
  - { name: files, mountPath: {{ first $dirs }}, readOnly: true }
  {{- range $index, $name := .Values.filesFrom }}
  {{- $dirs = append $dirs (print "/etc/millrace/configmaps/" $name) }}
  - { name: files-{{ $index }}, mountPath: {{ last $dirs }}, readOnly: true }
  {{- end }}
  {{- if .Values.external.tlsSecret }}
  - { name: external-tls, mountPath: /etc/millrace/external-tls, readOnly: true }
  {{- end }}
  {{- if .Values.bucket.keySecret }}
  - { name: bucket, mountPath: /etc/millrace/bucket, readOnly: true }
  {{- end }}
  {{- range $index, $name := .Values.secrets }}
  - { name: secret-{{ $index }}, mountPath: /etc/millrace/secrets/{{ $name }}, readOnly: true }
  {{- end }}
  {{- range .Values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- if or .Values.bucket.credentialsSecret .Values.envFrom }}
envFrom:
  {{- with .Values.bucket.credentialsSecret }}
  - secretRef: { name: {{ quote . }} }
  {{- end }}
  {{- range .Values.envFrom }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
env:
  - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: MILLRACE_RESERVE_TOPICS, value: {{ join "," $dirs | quote }} }
  {{- range .Values.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "millrace.claim" -}}
accessModes: [ReadWriteOnce]
resources: { requests: { storage: {{ .Values.storage.size }} } }
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
