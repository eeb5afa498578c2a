{{- $name := include "evenkeel.name" . }}
{{- $labels := merge (include "evenkeel.labels" . | fromYaml) .Values.metrics.labels }}
{{- if .Values.metrics.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  # The job is `evenkeel`, as the alert rules expect.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "evenkeel.nodeLabels" . | nindent 6 }}
  endpoints:
    - port: http
      scheme: https
      interval: 15s
      authorization:
        credentials: { name: {{ default (printf "%s-metrics" $name) .Values.metrics.secretName }}, key: token }
      tlsConfig:
        serverName: {{ include "evenkeel.host" . }}
        ca:
          secret: { name: {{ include "evenkeel.tlsSecret" . }}, key: {{ include "evenkeel.caEntry" . }} }
{{- end }}
{{- if .Values.metrics.alertRules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
