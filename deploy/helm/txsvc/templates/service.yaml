apiVersion: v1
kind: Service
metadata:
  name: {{ include "txsvc.name" . }}
  labels: {{- include "txsvc.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "txsvc.selector" . | nindent 4 }}
  ports:
    - {name: http, port: {{ .Values.service.port }}, targetPort: http{{ if eq (include "txsvc.scheme" .) "https" }}, appProtocol: https{{ end }}}
