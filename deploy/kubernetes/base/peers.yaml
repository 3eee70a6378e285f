# The voters of the cluster of peers. The first creates the cluster; the others join it by the secret raftchaos-join.
apiVersion: v1
kind: Service
metadata: {name: raftchaos, namespace: raftchaos}
spec: # the names of the peers, by which they find each other also before they are ready
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raftchaos}
  ports: [{name: api, port: 7480}, {name: raft, port: 7481}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: raftchaos, namespace: raftchaos, labels: {app.kubernetes.io/name: raftchaos}}
spec:
  replicas: 1 # voters
  serviceName: raftchaos
  # A voter is ready only with a quorum, so none may wait for another to be ready. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: raftchaos}}
  template:
    metadata: {labels: {app.kubernetes.io/name: raftchaos}}
    spec:
      serviceAccountName: raftchaos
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
          image: raftchaos:0.5.0
          command: [/bin/sh, -c]
          args: # only the first creates a cluster, and only while there is no token to join one
            - |
              # A peer refuses keys that its group can read. Some storage drivers apply fsGroup whatever the policy says.
              [ ! -d /data/peer ] || chmod -R go= /data/peer
              join=raftchaos-0
              [ "$HOSTNAME" != raftchaos-0 ] || join=${RAFTCHAOS_JOIN_TOKEN:+raftchaos-1}
              exec raftchaos peer --name "$HOSTNAME" --data-dir /data/peer \
                --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481 --advertise "$HOSTNAME.raftchaos.raftchaos.svc" \
                ${join:+--join "$join.raftchaos.raftchaos.svc:7480"}
          env:
            - name: RAFTCHAOS_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: raftchaos-join, key: token, optional: true}}
          ports: [{name: api, containerPort: 7480}, {name: raft, containerPort: 7481}]
          livenessProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: api, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 1Gi}}
          volumeMounts: [{name: data, mountPath: /data}, {name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}] # for the socket by which `kubectl exec` needs no token
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
