# Who the operator is, and what it may do. A test compares this with what the API server has seen it do.
apiVersion: v1
kind: ServiceAccount
metadata: {name: raftchaos-operator, namespace: raftchaos}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-operator}
rules:
  # See experiments and suites; add the finalizer that lets one be deleted only when its faults are off.
  - {apiGroups: [raftchaos.io], resources: [chaosorchestrations, chaossuites], verbs: [list, watch, patch]}
  # Write what comes of them.
  - {apiGroups: [raftchaos.io], resources: [chaosorchestrations/status, chaossuites/status], verbs: [patch]}
  # Look up the scenarios that their steps name.
  - {apiGroups: [raftchaos.io], resources: [chaosscenarios], verbs: [list]}
  # Ask whether who has applied an experiment may have others in the namespaces that it reaches.
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
  # Report transitions as events.
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # Register its certificate with the API server, in webhook.yaml only.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [raftchaos]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-operator}
subjects:
  - {kind: ServiceAccount, name: raftchaos-operator, namespace: raftchaos}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-operator, namespace: raftchaos}
rules:
  # Agree with other operators on the one that acts.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [raftchaos-operator], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-operator, namespace: raftchaos}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-operator}
subjects:
  - {kind: ServiceAccount, name: raftchaos-operator, namespace: raftchaos}
