{{/*
The variables of the service as a JSON object: the name, and the rest of its entry in env. The chart's own values come first,
then settings, then extraEnv. A later one replaces an earlier one, because Kubernetes refuses a name that is there twice.
*/}}
{{- define "txsvc.env" -}}
{{- $plain := dict "TXSVC_LISTEN" ":8080" "TXSVC_ROCKETMQ_GROUP" .Values.rocketmq.group "TXSVC_CONFIG" "/etc/txsvc/kinds/kinds.yaml" }}
{{- $_ := set $plain "TXSVC_DRAIN_DELAY" (printf "%ds" (int .Values.drainDelay)) }}
{{- $_ = set $plain "TXSVC_SHUTDOWN_TIMEOUT" (printf "%ds" (int .Values.shutdownTimeout)) }}
{{- if .Values.rocketmq.proxy }}
{{- $_ = set $plain "TXSVC_PROXY" .Values.rocketmq.proxy }}
{{- else if not .Values.settings.TXSVC_PROXY }}
{{- $_ = set $plain "TXSVC_NAMESERVERS" (join "," .Values.rocketmq.nameservers) }}
{{- end }}
{{- if .Values.keysSecret }}{{ $_ = set $plain "TXSVC_API_KEYS_FILE" "/etc/txsvc/keys/keys.yaml" }}{{ end }}
{{- if .Values.insecure }}{{ $_ = set $plain "TXSVC_INSECURE" "1" }}{{ end }}
{{- $secrets := dict "TXSVC_DATABASE_URL" (dict "name" .Values.database.secret "key" .Values.database.urlKey) }}
{{- with .Values.rocketmq.secret }}
{{- $_ = set $secrets "TXSVC_ROCKETMQ_ACCESS_KEY" (dict "name" . "key" "access-key") }}
{{- $_ = set $secrets "TXSVC_ROCKETMQ_SECRET_KEY" (dict "name" . "key" "secret-key") }}
{{- end }}
{{- $env := dict }}
{{- range $name, $key := $secrets }}{{ $_ = set $env $name (dict "valueFrom" (dict "secretKeyRef" $key)) }}{{ end }}
{{- range $values := list $plain .Values.settings }}
{{- range $name, $value := $values }}
{{- /* toString would write 1000000 as 1e+06. */}}
{{- $_ = set $env $name (dict "value" (ternary $value (toJson $value) (kindIs "string" $value))) }}
{{- end }}
{{- end }}
{{- range .Values.extraEnv }}{{ $_ = set $env .name (omit . "name") }}{{ end }}
{{- if and .Values.database.maxConnections (not (hasKey $env "TXSVC_POOL_MAX_CONNS")) }}
{{- $_ = set $env "TXSVC_POOL_MAX_CONNS" (dict "value" (include "txsvc.poolSize" .)) }}
{{- end }}
{{- toJson $env }}
{{- end }}

{{/*
A pod's share of database.maxConnections, without the two connections that it has beside its pool. Each replica counts twice:
maxSurge ignores terminating pods, and a new pod is ready long before an old one has ended, so a rollout can run all of both.
A pool below five would leave local transactions only three connections or fewer.
*/}}
{{- define "txsvc.poolSize" -}}
{{- $smallest := 5 }}
{{- $name := ternary "autoscaling.maxReplicas" "replicas" .Values.autoscaling.enabled }}
{{- $replicas := ternary .Values.autoscaling.maxReplicas .Values.replicas .Values.autoscaling.enabled | int }}
{{- $pods := mul $replicas 2 }}
{{- $budget := int .Values.database.maxConnections }}
{{- $needed := mul $pods (add $smallest 2) }}
{{- if lt $budget $needed }}
{{- fail (printf "database.maxConnections is %d, but %d replicas need %d: a rollout can run %d pods, each with a pool of at least %d connections and two more. Raise database.maxConnections to %d or more, if max_connections of PostgreSQL has room, or lower %s" $budget $replicas $needed $pods $smallest $needed $name) }}
{{- end }}
{{- sub (div $budget $pods) 2 | min 32 }}
{{- end }}

{{/* The variables that are not empty, as a JSON object of texts. The value of a variable from a secret is unknown, and is "?". */}}
{{- define "txsvc.settings" -}}
{{- $settings := dict }}
{{- range $name, $entry := include "txsvc.env" . | fromJson }}
{{- with ternary "?" $entry.value (hasKey $entry "valueFrom") }}{{ $_ := set $settings $name . }}{{ end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* "true" if the text switches a setting on, else empty. */}}
{{- define "txsvc.on" -}}
{{- if has (lower (default "" .)) (list "1" "true" "yes" "?") }}true{{ end }}
{{- end }}

{{/* The whole seconds of a duration such as 1m30s. */}}
{{- define "txsvc.seconds" -}}
{{- toDate "2006-01-02Z07:00" "1970-01-01Z" | mustDateModify . | unixEpoch }}
{{- end }}

{{- define "txsvc.scheme" -}}
{{- if (include "txsvc.settings" . | fromJson).TXSVC_TLS_CERT }}https{{ else }}http{{ end }}
{{- end }}

{{/* The action of a probe; takes the root and a path. The kubelet has no client certificate, so it only connects if one is needed. */}}
{{- define "txsvc.probe" -}}
{{- if (include "txsvc.settings" (first .) | fromJson).TXSVC_TLS_CLIENT_CA -}}
tcpSocket: {port: http}
{{- else -}}
httpGet: {path: {{ last . }}, port: http{{ if eq (include "txsvc.scheme" (first .)) "https" }}, scheme: HTTPS{{ end }}}
{{- end }}
{{- end }}

{{/* The TCP ports that the service connects to, as a JSON list: those of the values, and those of the addresses in settings and kinds. */}}
{{- define "txsvc.egressPorts" -}}
{{- $settings := include "txsvc.settings" . | fromJson }}
{{- $ports := prepend .Values.networkPolicy.rocketmqPorts .Values.networkPolicy.databasePort }}
{{- $addresses := splitList "," (default "" $settings.TXSVC_NAMESERVERS) }}
{{- range list "TXSVC_PROXY" "TXSVC_JWKS_URL" "OTEL_EXPORTER_OTLP_ENDPOINT" "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" "HTTPS_PROXY" "HTTP_PROXY" }}
{{- $addresses = append $addresses (get $settings .) }}
{{- end }}
{{- range regexFindAll `check_url["']?:\s*["']?https?://[^\s"',}]+` .Values.kinds -1 }}
{{- $addresses = append $addresses (regexFind "https?://.*" .) }}
{{- end }}
{{- range $addresses }}
{{- $port := regexReplaceAll "^[a-z]+://|[/?#].*$" (trim .) "" | regexFind ":[0-9]+$" | trimPrefix ":" }}
{{- if $port }}{{ $ports = append $ports $port }}
{{- else if hasPrefix "https://" . }}{{ $ports = append $ports 443 }}
{{- else if hasPrefix "http://" . }}{{ $ports = append $ports 80 }}
{{- end }}
{{- end }}
{{- $numbers := list }}
{{- range $ports }}{{ $numbers = append $numbers (int .) }}{{ end }}
{{- toJson (uniq $numbers) }}
{{- end }}
