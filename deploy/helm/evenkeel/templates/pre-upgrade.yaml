{{- $name := include "evenkeel.name" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}
{{- $shrinks := or .Values.scaleDown.forceJob (lt (int .Values.replicas) (int $running)) }}
{{- if or $shrinks (and $running .Values.checkBeforeUpgrade) }}
{{- $keep := list }}
{{- range until (int .Values.replicas) }}
{{- $keep = append $keep (printf "%s-%d" $name .) }}
{{- end }}
# Removes the nodes that go, or checks that all are connected. If this job fails, so does the
# upgrade, and no pod is deleted.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-pre-upgrade
  labels:
    {{- include "evenkeel.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "evenkeel.labels" . | nindent 8 }}
        app.kubernetes.io/component: pre-upgrade
    spec:
      {{- include "evenkeel.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: pre-upgrade
          args:
            - cluster
            {{- if $shrinks }}
            - shrink
            - --keep={{ join "," $keep }}
            - --address={{ $name }}-0.{{ include "evenkeel.domain" . }}:7001
            - --timeout-s={{ int .Values.scaleDown.timeoutSeconds }}
            {{- else }}
            - nodes
            {{- end }}
          {{- include "evenkeel.jobContainer" . | nindent 10 }}
      volumes:
        {{- include "evenkeel.jobVolumes" . | nindent 8 }}
{{- end }}
