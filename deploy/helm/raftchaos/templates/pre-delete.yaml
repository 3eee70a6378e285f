{{- /* Before `helm uninstall` deletes anything, a Job ends all faults and removes the finalizers. Its rights last as long. */}}
{{- $annotations := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" "raftchaos-pre-delete" "namespace" "raftchaos") }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: raftchaos-pre-delete, namespace: raftchaos, annotations: {{ toJson $annotations }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-pre-delete, annotations: {{ toJson $annotations }}}
rules:
  # Stop the operators, and then the peers on the nodes, while those may still revert their faults.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [raftchaos-operator], verbs: [get, delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [raftchaos-node], verbs: [get, delete]}
  # Remove the finalizers, and say in each status what has happened.
  - {apiGroups: [raftchaos.io], resources: [chaosorchestrations, chaossuites], verbs: [list, patch]}
  - {apiGroups: [raftchaos.io], resources: [chaosorchestrations/status, chaossuites/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-pre-delete, annotations: {{ toJson $annotations }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-pre-delete}
subjects: {{ toJson $subjects }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-pre-delete, namespace: raftchaos, annotations: {{ toJson $annotations }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-access-operator}
subjects: {{ toJson $subjects }}
{{- /* The pod is that of an operator, with another command and without a server. */}}
{{- range $text := .Files.Get "manifests/base/operator.yaml" | splitList "\n---\n" }}
{{- $resource := fromYaml $text }}
{{- if eq $resource.kind "Deployment" }}
{{- $pod := omit $resource.spec.template.spec "topologySpreadConstraints" }}
{{- include "raftchaos.setPodValues" (list $pod ($.Values.operatorPods | default dict) $.Values) }}
{{- $container := omit (first $pod.containers) "ports" "livenessProbe" "readinessProbe" }}
{{- $_ := set $container "command" (list "raftchaos" "operator" "pre-delete" "--kubernetes-auth") }}
{{- $_ := set $pod "containers" (list $container) }}
{{- $_ := set $pod "serviceAccountName" "raftchaos-pre-delete" }}
{{- $_ := set $pod "restartPolicy" "Never" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: raftchaos-pre-delete
  namespace: raftchaos
  annotations: {{ merge (dict "helm.sh/hook-weight" "1") $annotations | toJson }}
spec:
  activeDeadlineSeconds: 280 # Helm gives up after 300
  backoffLimit: 2
  template:
    metadata:
      labels: {sidecar.istio.io/inject: "false"} # a sidecar may keep the pod from ending
      annotations: {linkerd.io/inject: disabled}
    spec:
      {{- toYaml $pod | nindent 6 }}
{{- end }}
{{- end }}
