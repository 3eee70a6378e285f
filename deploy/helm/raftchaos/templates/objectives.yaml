{{- /* The operator applies these to the cluster of peers. */}}
{{- if .Values.objectives }}
apiVersion: v1
kind: ConfigMap
metadata: {name: raftchaos-objectives, namespace: raftchaos}
data:
  objectives.yaml: |
    {{- dict "objectives" .Values.objectives | toYaml | nindent 4 }}
{{- end }}
