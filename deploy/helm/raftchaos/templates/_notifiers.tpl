{{- /*
Gives the voters their notifiers. The arguments are the voters' pod template and the value `notifiers`.

The settings are an annotation of the pod, so that a change replaces the pods. Kubernetes lets a pod's group read a
mounted Secret, and a peer refuses such a file. Each pod therefore makes a private copy, in memory.
*/}}
{{- define "raftchaos.addNotifiers" }}
{{- $template := index . 0 }}
{{- $annotation := "raftchaos.io/settings" }}
{{- $mounted := "/etc/raftchaos/notifiers" }}
{{- $private := "/run/notifiers" }}
{{- $settingsFile := dict "path" "peer.yaml" "fieldRef" (dict "fieldPath" (printf "metadata.annotations['%s']" $annotation)) }}
{{- $sources := list (dict "downwardAPI" (dict "items" (list $settingsFile))) }}
{{- $notifiers := dict }}
{{- range index . 1 }}
{{- if hasKey $notifiers .name }}
{{- fail (printf "found the notifier %s twice, expected each name once" .name) }}
{{- end }}
{{- $file := print .name ".secret" }}
{{- $fileKey := ternary "url-file" "secret-file" (eq .type "slack") }}
{{- $entry := set (omit . "secretKeyRef" "consoleUrl") $fileKey (print $private "/" $file) }}
{{- with .consoleUrl }}
{{- $_ := set $entry "console-url" . }}
{{- end }}
{{- $_ := set $notifiers .name $entry }}
{{- $sources = append $sources (dict "secret" (dict "name" .secretKeyRef.name "items" (list (dict "key" .secretKeyRef.key "path" $file)))) }}
{{- end }}
{{- $entries := list }}
{{- range $notifiers }}
{{- $entries = append $entries . }}
{{- end }}
{{- $_ := set $template.metadata "annotations" (dict $annotation (dict "notifiers" $entries | toJson)) }}
{{- $pod := $template.spec }}
{{- $_ := set $pod "volumes" (concat $pod.volumes (list
      (dict "name" "notifiers" "projected" (dict "sources" $sources "defaultMode" 0440))
      (dict "name" "notifier-secrets" "emptyDir" (dict "medium" "Memory")))) }}
{{- $container := first $pod.containers }}
{{- $_ := set $container "volumeMounts" (concat $container.volumeMounts (list
      (dict "name" "notifiers" "mountPath" $mounted)
      (dict "name" "notifier-secrets" "mountPath" $private))) }}
{{- $start := printf "(umask 077 && cp -f %s/*.secret %s)\nexec raftchaos peer --config %s/peer.yaml" $mounted $private $mounted }}
{{- $_ := set $container "args" (first $container.args | replace "exec raftchaos peer" $start | list) }}
{{- end }}
