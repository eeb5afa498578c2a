{{- $name := include "evenkeel.name" . }}
{{- $redisPort := include "evenkeel.redisPort" . }}
{{- $sentinelPort := include "evenkeel.sentinelPort" . }}
{{- $further := untilStep 1 (include "evenkeel.memberPorts" . | int) 1 }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "evenkeel.nodeLabels" . | nindent 4 }}
  ports:
    - { name: resp, port: 7001, targetPort: resp }
    - { name: http, port: 8001, targetPort: http }
    {{- with $redisPort }}
    - { name: redis, port: {{ . }}, targetPort: redis }
    {{- end }}
    {{- with $sentinelPort }}
    - { name: sentinel, port: {{ . }}, targetPort: sentinel }
    {{- end }}
    {{- if .Values.thrift.enabled }}
    - { name: thrift, port: 9001, targetPort: thrift }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "evenkeel.nodeLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "evenkeel.nodeLabels" . | nindent 4 }}
  ports:
    - { name: resp, port: 7001, targetPort: resp }
    - { name: http, port: 8001, targetPort: http }
    {{- with $sentinelPort }}
    # Sentinel names the pods by their addresses in this Service.
    - { name: redis, port: {{ $redisPort }}, targetPort: redis }
    - { name: sentinel, port: {{ . }}, targetPort: sentinel }
    {{- end }}
    - { name: peer, port: 17001, targetPort: peer }
    {{- range $further }}
    - { name: resp-{{ . }}, port: {{ add 7001 . }} }
    - { name: peer-{{ . }}, port: {{ add 17001 . }} }
    {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "evenkeel.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "evenkeel.nodeLabels" . | nindent 14 }}
      ports: [{ port: 17001 }{{ range $further }}, { port: {{ add 17001 . }} }{{ end }}]
    - from:
        # The chart's own jobs.
        - podSelector:
            matchLabels:
              {{- include "evenkeel.labels" . | nindent 14 }}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports: [{ port: 7001 }, { port: 8001 }, { port: 9001 }{{ with $redisPort }}, { port: {{ . }} }{{ end }}{{ with $sentinelPort }}, { port: {{ . }} }{{ end }}{{ range $further }}, { port: {{ add 7001 . }} }{{ end }}]
    {{- with .Values.networkPolicy.monitoring }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports: [{ port: 8001 }]
    {{- end }}
{{- end }}
