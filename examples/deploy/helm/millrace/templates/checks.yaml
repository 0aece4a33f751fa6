{{- /* The rules between values, which the schema cannot explain. This file renders nothing. */ -}}
{{- $hasTls := include "millrace.tlsSecret" . -}}
{{- $login := .Values.login | default list -}}

{{- if and (not $hasTls) (or .Values.tls.authoritySecret .Values.external.tlsSecret (has "certificate" $login)) -}}
  {{- fail "tls.authoritySecret, external.tlsSecret and the login by certificate need TLS; set tls.secret or tls.issuerRef" -}}
{{- end -}}
{{- if and .Values.clusterSecret (or $hasTls (not $login)) -}}
  {{- fail "clusterSecret: the nodes use it only with login and without tls; remove it" -}}
{{- end -}}
{{- if and (has "certificate" $login) (gt (len $login) 1) -}}
  {{- fail "login: a listener takes either certificates, or passwords and tokens; choose one" -}}
{{- end -}}
{{- if and .Values.monitoring.podMonitor.userSecret (not (has "password" $login)) -}}
  {{- fail "monitoring.podMonitor.userSecret: nobody can log in with a password; add password to login" -}}
{{- end -}}
{{- range $name, $user := .Values.users -}}
  {{- if and $user.passwordSecret (not (has "password" $login)) -}}
    {{- fail (printf "users.%s: nobody can log in with a password; add password to login" $name) -}}
  {{- end -}}
  {{- if and $user.passwordSecret (regexMatch "^[.]|/" $name) -}}
    {{- fail (printf "users.%s: the name of a user with a passwordSecret cannot begin with a dot, or have a slash" $name) -}}
  {{- end -}}
{{- end -}}

{{- with .Values.bucket -}}
  {{- if and .url (or (not .keySecret) .key) -}}
    {{- fail "bucket.keySecret: name a Secret whose key \"key\" has the output of `openssl rand -base64 32`, and set no bucket.key" -}}
  {{- end -}}
  {{- if and (not .url) (compact (values .)) -}}
    {{- fail "bucket.url is missing; the other keys of bucket need it" -}}
  {{- end -}}
{{- end -}}
{{- if ge (int .Values.offline.pod) (int .Values.replicas) -}}
  {{- fail "offline.pod: there is no such pod; their numbers begin with 0" -}}
{{- end -}}

{{- with .Values.external -}}
  {{- if not .type -}}
    {{- if or .host .hosts .tlsSecret }}{{ fail "external.type is missing; write LoadBalancer, NodePort or ClusterIP" }}{{ end -}}
  {{- else -}}
    {{- if not (or (and $hasTls $login) (dig "security" "trusted-network" false ($.Values.node | default dict))) -}}
      {{- fail "external: everybody who reaches the listener could read or do everything; set both tls and login" -}}
    {{- end -}}
    {{- if eq (empty .host) (empty .hosts) -}}
      {{- fail "external: clients need the address of each node; set either external.host or external.hosts" -}}
    {{- end -}}
    {{- $addresses := list -}}
    {{- range until (int $.Values.replicas) -}}
      {{- $addresses = append $addresses (include "millrace.externalAddress" (list $ .)) -}}
    {{- end -}}
    {{- if ne (len (uniq $addresses)) (len $addresses) -}}
      {{- fail "external: two nodes would have the same address; put {index} into external.host, or list different external.hosts" -}}
    {{- end -}}
    {{- if and .sourceRanges (ne .type "LoadBalancer") -}}
      {{- fail "external.sourceRanges: only the type LoadBalancer can limit the networks of clients" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- range concat (keys (.Values.podLabels | default dict)) (keys (.Values.jobs.podLabels | default dict)) -}}
  {{- if hasKey (include "millrace.selector" $ | fromYaml) . -}}
    {{- fail (printf "podLabels: the chart selects its pods by %s; remove it" .) -}}
  {{- end -}}
{{- end -}}
