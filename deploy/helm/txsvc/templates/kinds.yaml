apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "txsvc.name" . }}-kinds
  labels: {{- include "txsvc.labels" . | nindent 4 }}
data:
  kinds.yaml: |
    {{- .Values.kinds | nindent 4 }}
  {{- range $name, $schema := .Values.schemas }}
  {{ replace "/" "__" $name | quote }}: |
    {{- $schema | nindent 4 }}
  {{- end }}
