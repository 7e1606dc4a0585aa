{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "txsvc.name" . }}
  labels:
    {{- include "txsvc.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "txsvc.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      {{- if eq (include "txsvc.scheme" .) "https" }}
      scheme: https
      tlsConfig: {{- merge (deepCopy .Values.monitoring.tlsConfig) (dict "serverName" (printf "%s.%s.svc" (include "txsvc.name" .) .Release.Namespace)) | toYaml | nindent 8 }}
      {{- end }}
      {{- if include "txsvc.on" (include "txsvc.settings" . | fromJson).TXSVC_METRICS_KEY }}
      authorization:
        credentials: {name: {{ .Values.monitoring.keySecret }}, key: key}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "txsvc.name" . }}
  labels:
    {{- include "txsvc.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $runbook := .Values.monitoring.runbookUrl | default "docs/alerts.md" }}
  {{- .Files.Get "files/rules.yml" | replace "runbook_url: docs/alerts.md" (print "runbook_url: " $runbook) | nindent 2 }}
{{- end }}
