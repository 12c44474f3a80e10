{{- /* Renders nothing. values.schema.json checks names and types; these checks need a sentence of their own. */}}
{{- $name := include "sihai.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,45}[a-z0-9])?$" $name) }}
  {{- fail (printf "%q can't name the Services and the Job: set fullnameOverride to at most 47 lower-case letters, digits and hyphens, beginning with a letter" $name) }}
{{- end }}

{{- $replicas := int .Values.replicas }}
{{- if and $replicas (lt $replicas (int .Values.initialMembers)) }}
  {{- fail "replicas is below initialMembers, so a new cluster would wait for ever: raise replicas or, before the first start, lower initialMembers" }}
{{- end }}
{{- $unavailable := int .Values.disruptionBudget.maxUnavailable }}
{{- if and .Values.disruptionBudget.enabled $replicas (gt $unavailable 1) (ge (mul 2 $unavailable) $replicas) }}
  {{- fail "disruptionBudget.maxUnavailable would let evictions take the majority: keep it below half of replicas" }}
{{- end }}

{{- $sizes := dict "storage.size" .Values.storage.size }}
{{- with .Values.valueCache }}{{ $_ := set $sizes "valueCache" . }}{{ end }}
{{- range $kind, $amounts := .Values.resources }}
  {{- with $amounts.memory }}{{ $_ := set $sizes (printf "resources.%s.memory" $kind) . }}{{ end }}
{{- end }}
{{- range $key, $size := $sizes }}
  {{- if not (regexMatch "^[0-9]+(\\.[0-9]+)?[MGTP]i?$" (toString $size)) }}
    {{- fail (printf "%s is %v: give a size with a unit of Kubernetes, such as 512Mi or 10Gi" $key $size) }}
  {{- end }}
{{- end }}

{{- $valueOf := dict "initial-members" "initialMembers" "join" "join" "zone" "zones" "cluster-secret-file" "secrets" "requirepass-file" "secrets"
    "tls-cert-file" "tls.secretName" "tls-key-file" "tls.secretName" "tls-ca-file" "tls.secretName" "tls-mode" "tls.mode" "tls-auth-clients" "tls.authClients"
    "value-cache-bytes" "valueCache" }}
{{- range $flag, $_ := .Values.settings }}
  {{- if not (regexMatch "^[a-z][a-z0-9-]*$" $flag) }}
    {{- fail (printf "settings.%s isn't the name of a flag: write it like log-format, without the leading hyphens" $flag) }}
  {{- else if hasKey $valueOf $flag }}
    {{- fail (printf "settings.%s is set by the chart: use the value %s" $flag (get $valueOf $flag)) }}
  {{- else if has $flag (list "dir" "port" "peer-port" "http-port" "advertise" "config" "drain-delay") }}
    {{- fail (printf "settings.%s can't be changed, because the Services, volumes or probes rely on it: remove it" $flag) }}
  {{- end }}
{{- end }}

{{- $backup := .Values.backup }}
{{- with $files := .Values.secrets.files }}
  {{- range compact (list "password" "cluster-secret" $backup.keyFile $backup.s3.credentialsFile $backup.s3.caFile) }}
    {{- if not (trim (get $files .)) }}
      {{- fail (printf "secrets.files lacks %s, which the nodes read: add it, or create the whole Secret yourself" .) }}
    {{- end }}
  {{- end }}
  {{- if lt (len (trim (get $files "cluster-secret"))) 16 }}
    {{- fail "secrets.files.cluster-secret has less than 16 bytes, so no node would start: make it with `openssl rand -hex 32`" }}
  {{- end }}
{{- end }}

{{- with .Values.zones }}
  {{- if and .required .names (lt (len .names) 3) }}
    {{- fail "zones.required needs three zones.names or more: with fewer, one zone holds the majority" }}
  {{- end }}
{{- end }}

{{- $tls := .Values.tls }}
{{- if and (not $tls.secretName) (or $tls.authClients (ne $tls.mode "required")) }}
  {{- fail "tls.mode and tls.authClients have no effect while TLS is off: set tls.secretName" }}
{{- else if and $tls.authClients (eq $tls.mode "optional") }}
  {{- fail "tls.authClients needs tls.mode required, since a plain connection has no certificate: set it after the move to TLS" }}
{{- end }}

{{- $hasS3 := compact (values $backup.s3) }}
{{- if and $backup.claimName (or $backup.url $hasS3) }}
  {{- fail "a backup has one location: set either backup.claimName, or backup.url and backup.s3" }}
{{- else if and (not $backup.url) (not $backup.claimName) (or $hasS3 $backup.keyFile $backup.keep $backup.fullEvery) }}
  {{- fail "backup has options but no location, so nothing would be stored: set backup.url or backup.claimName" }}
{{- end }}
{{- if $backup.url }}
  {{- if not (regexMatch "^s3://[^/]" $backup.url) }}
    {{- fail "backup.url must be s3://BUCKET/PREFIX: for a shared directory, set backup.claimName" }}
  {{- else if not (or $backup.s3.credentialsFile $backup.s3.iamRole (contains "AWS_ACCESS_KEY_ID" (toJson .Values.extraEnv))) }}
    {{- fail "backup.url needs credentials: set backup.s3.credentialsFile or backup.s3.iamRole, or AWS_ACCESS_KEY_ID in extraEnv" }}
  {{- end }}
{{- end }}
{{- range $key, $time := pick $backup "fullEvery" "keep" }}
  {{- if not (or (regexMatch "^([0-9]+[smhdwy])*$" $time) (and (eq $key "keep") (eq $time "forever"))) }}
    {{- fail (printf "backup.%s is %s: give a length of time such as 90m, 1h30m, 30d, 26w or 1y" $key $time) }}
  {{- end }}
{{- end }}
{{- range $key, $file := dict "keyFile" $backup.keyFile "s3.credentialsFile" $backup.s3.credentialsFile "s3.caFile" $backup.s3.caFile }}
  {{- if not (regexMatch "^[A-Za-z0-9._-]*$" $file) }}
    {{- fail (printf "backup.%s must name a key of the Secret, and not give a path or the content" $key) }}
  {{- end }}
{{- end }}

{{- with .Values.monitoring.podMonitor }}
  {{- if and .enabled $tls.authClients (not .clientSecretName) }}
    {{- fail "tls.authClients keeps Prometheus out: name its certificate in monitoring.podMonitor.clientSecretName" }}
  {{- end }}
  {{- if and .enabled (has (get $.Values.settings "http-auth") (list true "yes")) (not .endpoint.basicAuth) }}
    {{- fail "settings.http-auth keeps Prometheus out: give its login in monitoring.podMonitor.endpoint.basicAuth" }}
  {{- end }}
{{- end }}
