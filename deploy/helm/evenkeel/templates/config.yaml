apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "evenkeel.name" . }}
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
  {{- $memoryLimit := include "evenkeel.memoryLimit" . }}
  {{- $memberPorts := include "evenkeel.memberPorts" . }}
  {{- if or $memoryLimit (ne $memberPorts "1") }}
  annotations:
    {{- with $memoryLimit }}
    # `helm upgrade` reads this to keep the limit.
    evenkeel/memory-max: {{ quote . }}
    {{- end }}
    {{- if ne $memberPorts "1" }}
    # `helm upgrade` reads this to keep the ports of surplus members open.
    evenkeel/member-ports: {{ quote $memberPorts }}
    {{- end }}
  {{- end }}
data:
  evenkeel.yaml: |
    {{- /* `added_nodes` is not in the checksum, so that scaling restarts no pod. */}}
    {{- $config := include "evenkeel.config" . }}
    {{- $added := list }}
    {{- range untilStep (int .Values.cluster.initialReplicas) (int .Values.replicas) 1 }}
    {{- $added = append $added (printf "%s-%d.%s:17001" (include "evenkeel.name" $) . (include "evenkeel.domain" $)) }}
    {{- end }}
    {{- if $added }}
    {{- $config = replace "\ncluster:\n" (printf "\ncluster:\n  added_nodes: %s\n" (toJson $added)) $config }}
    {{- end }}
    {{- $config | nindent 4 }}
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
