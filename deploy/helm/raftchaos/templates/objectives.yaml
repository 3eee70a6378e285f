{{- /* The operator applies these to the cluster of peers. */}}
{{- if or .Values.objectives .Values.discover }}
apiVersion: v1
kind: ConfigMap
metadata: {name: raftchaos-objectives, namespace: raftchaos}
data:
  {{- with .Values.objectives }}
  objectives.yaml: |
    {{- dict "objectives" . | toYaml | nindent 4 }}
  {{- end }}
  {{- with .Values.discover }}
  discover.yaml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
