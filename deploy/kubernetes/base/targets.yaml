# Who the peers are, and what they may see, to find the pods that experiments name.
apiVersion: v1
kind: ServiceAccount
metadata: {name: raftchaos, namespace: raftchaos}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-targets}
rules:
  # See whether a namespace allows faults.
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
  # See which pods a service means, and whose it is that loads, hooks and probes ask.
  - {apiGroups: [""], resources: [services], verbs: [get, list]}
  # Ask whether who has applied an experiment may have others where it reaches.
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
  # Find pods by their labels, and see whether they allow faults, and on which node a joining observer runs.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  # See which nodes have the labels of a nodeSelector.
  - {apiGroups: [""], resources: [nodes], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-targets}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-targets}
subjects:
  - {kind: ServiceAccount, name: raftchaos, namespace: raftchaos}
