{{- $settings := include "txsvc.settings" . | fromJson }}
{{- if not (or $settings.TXSVC_API_KEYS_FILE $settings.TXSVC_JWKS_URL $settings.TXSVC_TLS_CLIENT_CA (include "txsvc.on" $settings.TXSVC_API_KEYS_DATABASE) (include "txsvc.on" $settings.TXSVC_INSECURE)) }}
{{- fail "keysSecret names the secret with the API keys, unless settings have another way to authenticate; insecure: true serves everybody who can reach the service" }}
{{- end }}
{{- $shutdownTimeout := include "txsvc.seconds" $settings.TXSVC_SHUTDOWN_TIMEOUT | int }}
{{- if ge (include "txsvc.seconds" $settings.TXSVC_DRAIN_DELAY | int) $shutdownTimeout }}
{{- fail "drainDelay is a part of shutdownTimeout, and must be shorter" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "txsvc.name" . }}
  labels: {{- include "txsvc.labels" . | nindent 4 }}
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "txsvc.selector" . | nindent 6 }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels:
        {{- include "txsvc.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/kinds: {{ include (print $.Template.BasePath "/kinds.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # its variables begin with the name of the release, and could be taken for settings
      # The service needs a moment after its own limit to write what is left.
      terminationGracePeriodSeconds: {{ add $shutdownTimeout 15 }}
      securityContext: {{- include "txsvc.podSecurity" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "txsvc.selector" . | nindent 14 }}
      containers:
        - name: txsvc
          image: {{ include "txsvc.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          ports:
            - {name: http, containerPort: {{ splitList ":" $settings.TXSVC_LISTEN | last }}}
          env:
            {{- $env := include "txsvc.env" . | fromJson }}
            {{- range .Values.extraEnv }}{{ $_ := unset $env .name }}{{ end }}
            {{- with .Values.extraEnv }}
            {{- /* First, so that settings can refer to them as $(NAME). */}}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- range $name, $entry := $env }}
            {{- if $entry.valueFrom }}
            - name: {{ $name }}
              valueFrom: {{- toYaml $entry.valueFrom | nindent 16 }}
            {{- else }}
            - {name: {{ $name }}, value: {{ quote $entry.value }}}
            {{- end }}
            {{- end }}
          startupProbe:
            {{ include "txsvc.probe" (list . "/healthz") }}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            {{ include "txsvc.probe" (list . "/healthz") }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            {{ include "txsvc.probe" (list . "/balancerz") }}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "txsvc.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: kinds, mountPath: /etc/txsvc/kinds, readOnly: true}
            {{- if .Values.keysSecret }}
            - {name: keys, mountPath: /etc/txsvc/keys, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: kinds
          configMap:
            name: {{ include "txsvc.name" . }}-kinds
            items:
              - {key: kinds.yaml, path: kinds.yaml}
              {{- range $name, $_ := .Values.schemas }}
              - {key: {{ replace "/" "__" $name | quote }}, path: {{ quote $name }}}
              {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with .Values.keysSecret }}
        - name: keys
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
