# The image of your registry; see docs/guides/kubernetes.md.
image: raftchaos:0.6.0

# Secrets for that registry, such as [{name: registry}]. Create them in the namespaces raftchaos and raftchaos-nodes.
imagePullSecrets: []

# Peers that vote: 1, 3, 5 or 7. One is enough to try it; three survive the loss of one.
voters: 3

# Operators, of which one acts.
operators: 2

# A privileged peer on every node, which injects faults into pods.
nodes: true

# Where the voters, the operators and the peers on the nodes run, and with which resources. `nodeSelector` and `resources`
# are merged into those of deploy/kubernetes. `tolerations` replaces them; by default, the peers on the nodes tolerate all taints.
voterPods: {}
operatorPods: {}
nodePods: {}
#  tolerations: [{key: dedicated, operator: Exists}]
#  nodeSelector: {pool: staging}
#  priorityClassName: chaos
#  resources: {requests: {cpu: 100m}, limits: {memory: 2Gi}}

# Find what can run out in this Prometheus, and forecast it; see docs/guides/resources.md.
# discover:
#   prometheus: http://prometheus.monitoring:9090
#   catalog:
#     limits: {volumes: 0.8, certificates: 14}

# Queries in PromQL that the peers forecast; see docs/guides/forecasts.md.
objectives: []
#  - name: checkout-errors
#    kind: errors
#    prometheus: http://prometheus.monitoring:9090
#    query: sum(rate(checkout_errors_total[1m])) / sum(rate(checkout_requests_total[1m]))
#    below: 0.01

# Receivers of warnings, verdicts and the summaries of suites; see docs/guides/alerts.md. `secretKeyRef` names a Secret in
# the namespace raftchaos, and its key with Slack's URL or the webhook's secret. The voters read it when they start.
# `consoleUrl` is where the readers of a message open the web console.
notifiers: []
#  - {name: chat, type: slack, secretKeyRef: {name: slack, key: url}, only: failures, consoleUrl: "https://chaos.example"}
#  - {name: own, type: webhook, url: "https://example.com/hooks/chaos", secretKeyRef: {name: hook, key: secret}}

# Objectives are read by the voters, and checks may run on any peer. So create the following Secrets and the ConfigMap in
# the namespace raftchaos and, if checks need them, also in raftchaos-nodes.

# For each host, a Secret. The peers may send its keys to that host, as {valueFrom: KEY}.
secrets: {}
#  prometheus.example: prometheus-credentials

# A ConfigMap with CA certificates. The peers see each key as caFile: /etc/raftchaos/ca/KEY.
caConfigMap: ""
