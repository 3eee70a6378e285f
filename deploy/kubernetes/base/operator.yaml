# The operator: experiments applied to Kubernetes are run by the peers. See docs/guides/kubernetes.md.
apiVersion: v1
kind: Service
metadata: {name: raftchaos-operator, namespace: raftchaos}
spec: # the webhook, and the metrics
  selector: {app.kubernetes.io/name: raftchaos-operator}
  ports: [{name: https, port: 443, targetPort: https}]
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: raftchaos-operator, namespace: raftchaos} # of several operators one acts
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: raftchaos-operator, namespace: raftchaos, labels: {app.kubernetes.io/name: raftchaos-operator}}
spec:
  replicas: 1
  selector: {matchLabels: {app.kubernetes.io/name: raftchaos-operator}}
  template:
    metadata: {labels: {app.kubernetes.io/name: raftchaos-operator}}
    spec:
      serviceAccountName: raftchaos-operator
      nodeSelector: {kubernetes.io/os: linux}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints: # over the nodes, if there are enough
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: raftchaos-operator}}
      containers:
        - name: operator
          image: raftchaos:0.6.0
          command: [raftchaos, operator, run, --kubernetes-auth, --listen, "[::]:9443",
            --objectives, /etc/raftchaos/objectives.yaml, --discover, /etc/raftchaos/discover.yaml]
          env:
            - name: RAFTCHAOS_PEER
              value: raftchaos-0.raftchaos.raftchaos.svc:7480,raftchaos-1.raftchaos.raftchaos.svc:7480,raftchaos-2.raftchaos.raftchaos.svc:7480
          ports: [{name: https, containerPort: 9443}]
          livenessProbe: {httpGet: {path: /healthz, port: https, scheme: HTTPS}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: https, scheme: HTTPS}, timeoutSeconds: 5, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 20m, memory: 96Mi}, limits: {memory: 1Gi}} # to read one document may take half of it
          volumeMounts:
            - {name: objectives, mountPath: /etc/raftchaos}
            - {name: token, mountPath: /var/run/secrets/raftchaos.io, readOnly: true}
      volumes:
        - {name: objectives, configMap: {name: raftchaos-objectives, optional: true}} # see docs/guides/forecasts.md
        - name: token # with which the pod proves to the peers who it is; the kubelet renews it
          projected: {sources: [{serviceAccountToken: {audience: raftchaos, path: token}}]}
