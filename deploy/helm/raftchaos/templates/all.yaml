{{- /* The same files as those of the Kustomize overlays, with the values filled in. */}}
{{- if ne .Release.Namespace "raftchaos" }}
{{- fail (printf "found the namespace %s, expected raftchaos: add -n raftchaos --create-namespace" .Release.Namespace) }}
{{- end }}
{{- if not (has (int .Values.voters) (list 1 3 5 7)) }}
{{- fail (printf "found %v voters, expected 1, 3, 5 or 7" .Values.voters) }}
{{- end }}
{{- /* Further options, mounts and volumes of the voters. Any probe can read a world-readable file, so secrets get mode 0440. */}}
{{- $options := ternary "" " --secrets /etc/raftchaos/secrets" (empty .Values.secrets) }}
{{- if gt (int .Values.voters) 3 }}
{{- $options = printf "%s --voters %v" $options .Values.voters }}
{{- end }}
{{- $mounts := "" }}
{{- $volumes := "" }}
{{- range $index, $host := keys (.Values.secrets | default dict) | sortAlpha }}
{{- $mounts = printf "%s, {name: secrets-%d, mountPath: %q}" $mounts $index (print "/etc/raftchaos/secrets/" $host) }}
{{- $volumes = printf "%s, {name: secrets-%d, secret: {secretName: %q, defaultMode: 0440, optional: true}}" $volumes $index (get $.Values.secrets $host) }}
{{- end }}
{{- with .Values.caConfigMap }}
{{- $mounts = print $mounts ", {name: ca, mountPath: /etc/raftchaos/ca}" }}
{{- $volumes = printf "%s, {name: ca, configMap: {name: %q, optional: true}}" $volumes . }}
{{- end }}
{{- range $path, $_ := .Files.Glob "manifests/{base,nodes,production}/*.yaml" }}
{{- $left_out := or (hasSuffix "/namespace.yaml" $path) (and (hasPrefix "manifests/nodes/" $path) (not $.Values.nodes)) }}
{{- if not $left_out }}
---
{{ $.Files.Get $path
  | replace (printf "image: raftchaos:%s\n" $.Chart.AppVersion) (printf "image: %s\n" $.Values.image)
  | replace `--name "$HOSTNAME"` (print `--name "$HOSTNAME"` $options)
  | replace "{name: tmp, mountPath: /tmp}" (print "{name: tmp, mountPath: /tmp}" $mounts)
  | replace "{name: tmp, emptyDir: {}}" (print "{name: tmp, emptyDir: {}}" $volumes)
  | replace "replicas: 1 # voters" (printf "replicas: %v" $.Values.voters)
  | replace "replicas: 1 # operators" (printf "replicas: %v" $.Values.operators) }}
{{- end }}
{{- end }}
