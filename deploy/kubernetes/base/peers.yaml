# The voters of the cluster of peers. The first creates the cluster, and the others join it with their service account.
apiVersion: v1
kind: Service
metadata: {name: raftchaos, namespace: raftchaos}
spec: # the names of the peers, by which they find each other also before they are ready
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raftchaos}
  ports: [{name: api, port: 7480}, {name: raft, port: 7481}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: raftchaos-voter-count, namespace: raftchaos}
rules:
  # Learn how many peers are to vote.
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [raftchaos], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: raftchaos-voter-count, namespace: raftchaos}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: raftchaos-voter-count}
subjects:
  - {kind: ServiceAccount, name: raftchaos, namespace: raftchaos}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: raftchaos, namespace: raftchaos, labels: {app.kubernetes.io/name: raftchaos}}
spec:
  replicas: 1
  serviceName: raftchaos
  # A voter is ready only with a quorum, so none may wait for another to be ready. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: raftchaos}}
  template:
    metadata: {labels: {app.kubernetes.io/name: raftchaos}}
    spec:
      serviceAccountName: raftchaos
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # by default every mount opens all files to the group, keys included
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # over the nodes, if there are enough
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: raftchaos}}
      containers:
        - name: peer
          image: raftchaos:0.6.0
          command: [/bin/sh, -c]
          args:
            - |
              # A peer refuses keys that its group can read. Some storage drivers apply fsGroup whatever the policy says.
              [ ! -d /data/peer ] || chmod -R go= /data/peer
              exec raftchaos peer --name "$HOSTNAME" --data-dir /data/peer \
                --listen "[::]:7480" --raft-listen "[::]:7481" --advertise "$HOSTNAME.raftchaos.raftchaos.svc" \
                --kubernetes-auth --join raftchaos.raftchaos.svc:7480
          ports: [{name: api, containerPort: 7480}, {name: raft, containerPort: 7481}]
          # A peer listens only once it has joined, for which it may have to wait for the first pod.
          startupProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 10, failureThreshold: 6}
          # If the protocol has changed, a new voter has no quorum until the rolling update has replaced most of the others.
          readinessProbe: {httpGet: {path: "/readyz?upgrading=pass", port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 1Gi}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: token, mountPath: /var/run/secrets/raftchaos.io, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}} # for the socket by which `kubectl exec` needs no token
        - name: token # with which the pod proves to the peers who it is; the kubelet renews it
          projected: {sources: [{serviceAccountToken: {audience: raftchaos, path: token}}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
