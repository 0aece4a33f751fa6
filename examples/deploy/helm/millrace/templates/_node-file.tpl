{{/* Takes the root and the number of a pod. Returns its node file: the keys that the chart sets, and those of `node`. */}}
{{- define "millrace.nodeFile" -}}
{{- $root := first . -}}
{{- $values := $root.Values -}}
{{- $host := include "millrace.host" . -}}
{{- $any := include "millrace.bracketed" $values.listenAddress -}}
{{- $hasTls := not (empty (include "millrace.tlsSecret" $root)) -}}
{{- $login := $values.login | default list -}}

{{- $id := include "millrace.ids" (list $root (add1 (last .))) | splitList "," | last | int -}}
{{- $top := dict "node-id" $id "data-dir" "/var/lib/millrace" -}}
{{- $_ := set $top "http" (print $any ":8092") -}}
{{- $_ = set $top "http-token-file" "/etc/millrace/token/token" -}}

{{- $seeds := list -}}
{{- range until (int (include "millrace.voters" $root)) -}}
  {{- $seeds = append $seeds (print (include "millrace.host" (list $root .)) ":9192") -}}
{{- end -}}
{{- $cluster := dict "listen" (print $any ":9192") "advertised" (print $host ":9192") "seeds" $seeds -}}

{{- $security := dict -}}
{{- if $hasTls -}}
  {{- $_ = set $security "certificate" "/etc/millrace/tls/tls.crt" -}}
  {{- $_ = set $security "key" "/etc/millrace/tls/tls.key" -}}
  {{- $_ = set $security "authority" "/etc/millrace/authority/ca.crt" -}}
{{- end -}}
{{- if $login -}}
  {{- $_ = set $security "login" $login -}}
{{- end -}}
{{- if and $login (not $hasTls) -}}
  {{- $secret := empty $values.clusterSecret | ternary "token/token" "cluster/secret" -}}
  {{- $_ = set $security "cluster-secret-file" (print "/etc/millrace/" $secret) -}}
{{- end -}}

{{- $protocol := $hasTls | ternary "SSL" "PLAINTEXT" -}}
{{- if or (has "password" $login) (has "oidc" $login) -}}
  {{- $protocol = print "SASL_" $protocol -}}
{{- end -}}
{{- $listeners := list (print "INTERNAL://" $any ":9092") -}}
{{- $advertised := list (print "INTERNAL://" $host ":9092") -}}
{{- $protocols := list (print "INTERNAL:" $protocol) -}}
{{- if $values.external.type -}}
  {{- $listeners = append $listeners (print "EXTERNAL://" $any ":9094") -}}
  {{- $advertised = append $advertised (print "EXTERNAL://" (include "millrace.externalAddress" .)) -}}
  {{- $protocols = append $protocols (print "EXTERNAL:" $protocol) -}}
{{- end -}}
{{- $config := dict "listeners" (join "," $listeners) "advertised.listeners" (join "," $advertised) -}}
{{- if $values.external.tlsSecret -}}
  {{- $_ = set $config "listener.name.external.ssl.keystore.location" "/etc/millrace/external-tls/tls.crt" -}}
  {{- $_ = set $config "listener.name.external.ssl.key.location" "/etc/millrace/external-tls/tls.key" -}}
{{- end -}}

{{- /* `node` can replace these. */ -}}
{{- $configDefaults := dict "default.replication.factor" (min 3 $values.replicas) -}}
{{- $_ = set $configDefaults "listener.security.protocol.map" (join "," $protocols) -}}
{{- if ge (int $values.replicas) 3 -}}
  {{- $_ = set $configDefaults "min.insync.replicas" 2 -}}
{{- end -}}
{{- $defaults := dict "config" $configDefaults "connectors" (dict "secrets" (list "/etc/millrace/secrets")) -}}

{{- $tables := dict "cluster" $cluster "security" $security "config" $config -}}
{{- range $name, $value := $values.node -}}
  {{- if or (hasKey $top $name) (has $name (list "listen" "advertised" "topics" "reserve-topics" "bucket")) -}}
    {{- fail (printf "node.%s: the chart sets this from its other values; remove it" $name) -}}
  {{- else if kindIs "map" $value -}}
    {{- $table := get $tables $name | default dict -}}
    {{- range $key, $item := $value -}}
      {{- if or (hasKey $table $key) (has (print $name "." $key) (list "cluster.roles" "security.login" "security.certificate")) -}}
        {{- fail (printf "node.%s.%s: the chart sets this from its other values; remove it" $name $key) -}}
      {{- end -}}
      {{- $_ = set $table $key $item -}}
    {{- end -}}
    {{- $_ = set $tables $name $table -}}
  {{- else -}}
    {{- $_ = set $top $name $value -}}
  {{- end -}}
{{- end -}}
{{- range $name, $entries := $defaults -}}
  {{- $table := get $tables $name | default dict -}}
  {{- range $key, $item := $entries -}}
    {{- if not (hasKey $table $key) }}{{ $_ = set $table $key $item }}{{ end -}}
  {{- end -}}
  {{- $_ = set $tables $name $table -}}
{{- end -}}

{{- include "millrace.tomlLines" (list "node" $top) -}}
{{- range $name, $table := $tables -}}
  {{- with include "millrace.tomlLines" (list (print "node." $name) $table) }}{{ printf "[%s]\n%s" $name . }}{{ end -}}
{{- end -}}
{{- if $values.bucket.url -}}
  {{- print "[bucket]\nkey = \"${file:/etc/millrace/bucket/key}\"\n" -}}
  {{- include "millrace.tomlLines" (list "bucket" (omit $values.bucket "keySecret" "credentialsSecret")) -}}
{{- end -}}
{{- end }}
