{{- $name := include "millrace.name" . -}}
{{- $selector := include "millrace.selector" . | fromYaml -}}
# Gives each pod a name.
apiVersion: v1
kind: Service
metadata:
  {{- include "millrace.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  # The nodes need each other to start, so their names must exist before they are ready.
  publishNotReadyAddresses: true
  selector: {{ toJson $selector }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 8092 }
    - { name: nodes, port: 9192 }
---
# The first address of clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "millrace.metadata" (list . "") | nindent 2 }}
spec:
  # A session of the console exists on one node.
  sessionAffinity: ClientIP
  selector: {{ toJson $selector }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 8092 }
{{- $external := .Values.external }}
{{- range $index := until (empty $external.type | ternary 0 (int .Values.replicas)) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "millrace.metadata" (list $ (print "-" $index "-external")) | nindent 2 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $text := . }}
    {{ quote $key }}: {{ $text | replace "{index}" (toString $index) | replace "{host}" (include "millrace.externalHost" (list $ $index)) | toJson }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A node can lead some partitions while others still catch up.
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $selector | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $index }}
  {{- with $external.trafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - name: kafka
      port: {{ int $external.port }}
      targetPort: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# Only the nodes connect to each other's port, and only this namespace to those of clients, unless the values name others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "millrace.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: { matchLabels: {{ toJson $selector }} }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 9192 }]
      from: [{ podSelector: { matchLabels: {{ toJson $selector }} } }]
    - ports: [{ port: 9092 }, { port: 8092 }]
      from:
        {{- with .Values.networkPolicy.clients }}
        - podSelector: { matchLabels: {{ omit $selector "app.kubernetes.io/component" | toJson }} }
        {{- range . }}
        - {{ toJson . }}
        {{- end }}
        {{- else }}
        - podSelector: {}
        {{- end }}
    {{- with and .Values.monitoring.podMonitor.enabled .Values.monitoring.podMonitor.namespace }}
    - ports: [{ port: 8092 }]
      from: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ quote . }} } } }]
    {{- end }}
    {{- if $external.type }}
    - ports: [{ port: 9094 }]
    {{- end }}
{{- end }}
