# How pods get into the cluster of peers without a stored secret; see "Service accounts" in docs/guides/security.md.
# The group access.raftchaos.io exists only in roles. The voters ask Kubernetes whether a pod's account has its verbs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-access-voters, namespace: raftchaos}
rules:
  # Join under the name of the pod.
  - {apiGroups: [access.raftchaos.io], resources: [peers], verbs: [join-as-voter]}
  # Publish the CA. The ConfigMap is also the record that the cluster has been created.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftchaos-authorities], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-access-voters, namespace: raftchaos}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-access-voters}
subjects:
  - {kind: ServiceAccount, name: raftchaos, namespace: raftchaos}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-access-operator, namespace: raftchaos}
rules:
  # Call the peers with the role operator.
  - {apiGroups: [access.raftchaos.io], resources: [peers], verbs: [operate]}
  # Learn which CA the peers have.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftchaos-authorities], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-access-operator, namespace: raftchaos}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-access-operator}
subjects:
  - {kind: ServiceAccount, name: raftchaos-operator, namespace: raftchaos}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-token-reviews}
rules:
  # Ask which pod a token belongs to.
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  # Read who has logged in with a kubeconfig.
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-token-reviews}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-token-reviews}
subjects:
  - {kind: ServiceAccount, name: raftchaos, namespace: raftchaos}
---
# Lets a person use the command line and the console with a kubeconfig. What they may then do follows from users.yaml.
#   kubectl create clusterrolebinding NAME --clusterrole=raftchaos-login --group=GROUP
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-login}
rules:
  # Have the API server record who they are. Nothing is ever signed.
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create]}
  # Learn which CA the peers have.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftchaos-authorities], verbs: [get]}
  # Find the voters, and connect to them.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [raftchaos-0, raftchaos-1, raftchaos-2, raftchaos-3, raftchaos-4, raftchaos-5, raftchaos-6]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: [raftchaos-0, raftchaos-1, raftchaos-2, raftchaos-3, raftchaos-4, raftchaos-5, raftchaos-6]
    verbs: [get, create]
