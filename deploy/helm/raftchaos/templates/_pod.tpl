{{- /* Applies values to the spec of a pod. The arguments are that spec, the values for its kind of pod, and all values. */}}
{{- define "raftchaos.setPodValues" }}
{{- $pod := index . 0 }}
{{- $own := index . 1 }}
{{- $values := index . 2 }}
{{- $container := first $pod.containers }}
{{- $_ := set $container "image" $values.image }}
{{- $_ := set $container "resources" (mergeOverwrite $container.resources ($own.resources | default dict)) }}
{{- $_ := set $pod "nodeSelector" (mergeOverwrite $pod.nodeSelector ($own.nodeSelector | default dict)) }}
{{- if hasKey $own "tolerations" }}
{{- $_ := set $pod "tolerations" $own.tolerations }}
{{- end }}
{{- with $own.priorityClassName }}
{{- $_ := set $pod "priorityClassName" . }}
{{- end }}
{{- with $values.imagePullSecrets }}
{{- $_ := set $pod "imagePullSecrets" . }}
{{- end }}
{{- end }}
