{{- /* The same files as those of the Kustomize overlays, with the values filled in. */}}
{{- if ne .Release.Namespace "raftchaos" }}
{{- fail (printf "found the namespace %s, expected raftchaos: add -n raftchaos --create-namespace" .Release.Namespace) }}
{{- end }}
{{- if not (has (int .Values.voters) (list 1 3 5 7)) }}
{{- fail (printf "found %v voters, expected 1, 3, 5 or 7" .Values.voters) }}
{{- end }}
{{- /* Further options, mounts and volumes of all peers. Any probe can read a world-readable file, so secrets get mode 0440. */}}
{{- $options := ternary "" " --secrets /etc/raftchaos/secrets" (empty .Values.secrets) }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- range $index, $host := keys (.Values.secrets | default dict) | sortAlpha }}
{{- $name := printf "secrets-%d" $index }}
{{- $mounts = append $mounts (dict "name" $name "mountPath" (print "/etc/raftchaos/secrets/" $host)) }}
{{- $volumes = append $volumes (dict "name" $name "secret" (dict "secretName" (get $.Values.secrets $host) "defaultMode" 0440 "optional" true)) }}
{{- end }}
{{- with .Values.caConfigMap }}
{{- $mounts = append $mounts (dict "name" "ca" "mountPath" "/etc/raftchaos/ca") }}
{{- $volumes = append $volumes (dict "name" "ca" "configMap" (dict "name" . "optional" true)) }}
{{- end }}
{{- $valuesByKind := dict "StatefulSet" .Values.voterPods "Deployment" .Values.operatorPods "DaemonSet" .Values.nodePods }}
{{- range $path, $_ := .Files.Glob "manifests/{base,nodes,production}/*.yaml" }}
{{- $leftOut := or (hasSuffix "/namespace.yaml" $path) (and (hasPrefix "manifests/nodes/" $path) (not $.Values.nodes)) }}
{{- if not $leftOut }}
{{- range $text := $.Files.Get $path | splitList "\n---\n" }}
{{- $resource := fromYaml $text }}
{{- if hasKey $valuesByKind $resource.kind }}
{{- include "raftchaos.setPodValues" (list $resource.spec.template.spec (get $valuesByKind $resource.kind | default dict) $.Values) }}
{{- end }}
{{- if eq $resource.kind "Deployment" }}
{{- $_ := set $resource.spec "replicas" (int $.Values.operators) }}
{{- else if hasKey $valuesByKind $resource.kind }}
{{- $pod := $resource.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $_ := set $pod "volumes" (concat $pod.volumes $volumes) }}
{{- $_ := set $container "volumeMounts" (concat $container.volumeMounts $mounts) }}
{{- $_ := set $container "args" (first $container.args | replace "exec raftchaos peer" (print "exec raftchaos peer" $options) | list) }}
{{- end }}
{{- if eq $resource.kind "StatefulSet" }}
{{- $_ := set $resource.spec "replicas" (int $.Values.voters) }}
{{- with $.Values.notifiers }}
{{- include "raftchaos.addNotifiers" (list $resource.spec.template .) }}
{{- end }}
{{- end }}
---
{{ toYaml $resource }}
{{- end }}
{{- end }}
{{- end }}
