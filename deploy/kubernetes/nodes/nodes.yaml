# A peer on every node, with the right to do everything there: it injects faults into pods and into the node itself. It
# joins the cluster of ../base as an observer. Apply it only where you may break things; see docs/guides/kubernetes.md.
apiVersion: v1
kind: Namespace
metadata:
  name: raftchaos-nodes
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: raftchaos-node, namespace: raftchaos-nodes}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-node-targets}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-targets}
subjects:
  - {kind: ServiceAccount, name: raftchaos-node, namespace: raftchaos-nodes}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: raftchaos-node}
rules:
  # discover, and faults with `dependency`: see to which pods the addresses of a service lead.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [""], resources: [services], verbs: [watch]}
  # The `service` probe: see why the kubelet has killed a container, or taken a pod out of its Services.
  - {apiGroups: [""], resources: [events], verbs: [list]}
  # pod_kill deletes pods; pod_failure gives them other images.
  - {apiGroups: [""], resources: [pods], verbs: [get, delete, patch]}
  # scale: find who has made a pod, and say how many it is to have.
  - {apiGroups: [apps], resources: [replicasets], verbs: [get]}
  - apiGroups: [apps]
    resources: [deployments/scale, replicasets/scale, statefulsets/scale]
    verbs: [get, patch]
  # pod_rollout: read a workload's strategy, and mark its ReplicaSet or its pods as outdated.
  - {apiGroups: [apps], resources: [deployments, statefulsets, daemonsets], verbs: [get]}
  - {apiGroups: [apps], resources: [replicasets], verbs: [patch]}
  - {apiGroups: [argoproj.io], resources: [rollouts], verbs: [get, patch]}
  # node_cordon and node_drain mark the node as unschedulable. A peer also checks whether it is on the control plane.
  - {apiGroups: [""], resources: [nodes], verbs: [get, patch]}
  # node_drain and pod_evict ask pods to go, as far as their disruption budgets allow.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: raftchaos-node}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftchaos-node}
subjects:
  - {kind: ServiceAccount, name: raftchaos-node, namespace: raftchaos-nodes}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-node, namespace: raftchaos-nodes}
rules:
  # Note how to revert a change, so that another peer can, should this node be lost.
  - {apiGroups: [""], resources: [configmaps], verbs: [create, list, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-node, namespace: raftchaos-nodes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-node}
subjects:
  - {kind: ServiceAccount, name: raftchaos-node, namespace: raftchaos-nodes}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-access-observers, namespace: raftchaos}
rules:
  # Join as an observer, under the name of the pod's node; see ../base/access.yaml.
  - {apiGroups: [access.raftchaos.io], resources: [peers], verbs: [join-as-observer]}
  # Learn which CA the peers have.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftchaos-authorities], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-access-observers, namespace: raftchaos}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-access-observers}
subjects:
  - {kind: ServiceAccount, name: raftchaos-node, namespace: raftchaos-nodes}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: raftchaos-node, namespace: raftchaos-nodes}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: raftchaos-node}}
  template:
    metadata: {labels: {app.kubernetes.io/name: raftchaos-node}}
    spec:
      serviceAccountName: raftchaos-node
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}] # a control-plane node gets a fault only if it is selected by name
      hostPID: true # to see the processes of pods
      hostNetwork: true # so that its address stays
      dnsPolicy: ClusterFirstWithHostNet
      containers:
        - name: peer
          image: raftchaos:0.6.0
          command: [/bin/sh, -c]
          args:
            - |
              exec raftchaos peer --observer --label kubernetes-node="$NODE" \
                --listen "[::]:7480" --raft-listen "[::]:7481" --advertise "$ADDRESS" \
                --data-dir /data/peer --kubernetes-auth --join raftchaos.raftchaos.svc:7480
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          ports: [{name: api, containerPort: 7480}, {name: raft, containerPort: 7481}]
          readinessProbe: {httpGet: {path: /readyz, port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 2}
          securityContext: {privileged: true, runAsUser: 0}
          resources: {requests: {cpu: 50m, memory: 256Mi}, limits: {memory: 1Gi}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: run, mountPath: /run/raftchaos} # notes of active faults, should somebody empty /data
            - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: HostToContainer} # their volumes
            - {name: token, mountPath: /var/run/secrets/raftchaos.io, readOnly: true}
      volumes:
        - {name: data, hostPath: {path: /var/lib/raftchaos, type: DirectoryOrCreate}}
        - {name: run, hostPath: {path: /run/raftchaos, type: DirectoryOrCreate}}
        - {name: pods, hostPath: {path: /var/lib/kubelet/pods}}
        - name: token # with which the pod proves to the peers who it is; the kubelet renews it
          projected: {sources: [{serviceAccountToken: {audience: raftchaos, path: token}}], defaultMode: 0400}
