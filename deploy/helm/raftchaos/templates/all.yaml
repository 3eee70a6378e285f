{{- /* The same files as those of the Kustomize overlays, with the values filled in. */}}
{{- if ne .Release.Namespace "raftchaos" }}
{{- fail (printf "found the namespace %s, expected raftchaos: add -n raftchaos --create-namespace" .Release.Namespace) }}
{{- end }}
{{- range $path, $_ := .Files.Glob "manifests/{base,nodes,production}/*.yaml" }}
{{- $left_out := or (hasSuffix "/namespace.yaml" $path) (and (hasPrefix "manifests/nodes/" $path) (not $.Values.nodes)) }}
{{- if not $left_out }}
---
{{ $.Files.Get $path
  | replace (printf "image: raftchaos:%s\n" $.Chart.AppVersion) (printf "image: %s\n" $.Values.image)
  | replace "replicas: 1 # voters" (printf "replicas: %v" $.Values.voters)
  | replace "replicas: 1 # operators" (printf "replicas: %v" $.Values.operators) }}
{{- end }}
{{- end }}
