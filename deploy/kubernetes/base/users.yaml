# The roles for people. A RoleBinding limits one to its namespace; a ClusterRoleBinding also reaches the nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: raftchaos-view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"} # and so to edit and admin
rules:
  # Read experiments, suites and their results.
  - {apiGroups: [raftchaos.io], resources: [chaosorchestrations, chaosscenarios, chaossuites], verbs: [get, list, watch]}
---
# Not aggregated, because a privileged daemon injects the faults: only the cluster's admin hands out this right.
#   kubectl -n NAMESPACE create rolebinding raftchaos --clusterrole=raftchaos-edit --user=NAME
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-edit}
rules:
  # Run experiments and suites. To create chaosorchestrations in a namespace is the right to inject faults there.
  - apiGroups: [raftchaos.io]
    resources: [chaosorchestrations, chaosscenarios, chaossuites]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
