apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "evenkeel.name" . }}
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
data:
  evenkeel.yaml: |
    {{- include "evenkeel.config" . | nindent 4 }}
{{- if not .Values.auth.secretName }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "evenkeel.adminSecret" .) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "evenkeel.adminSecret" . }}
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
data:
  admin.key: {{ dig "data" "admin.key" (randAlphaNum 48 | b64enc) $existing | quote }}
{{- end }}
