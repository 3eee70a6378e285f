# A master of Redis Cluster dies. Until the others agree on that, only its slots fail; then all do, until a replica takes over.
# The times are those of Redis 7 with a node timeout of 3 s; with the default of 15 s the first step lasts that much longer.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: redis-cluster-failover}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: redis                          # added with --cluster
    master: redis-1                       # one of its parts: `raftchaos proxy list`
  description: Does the service survive the death of a master of Redis Cluster?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: one master is gone
      durationSeconds: 4
      faults: [{type: reset_peer}, {type: connection_refused}]
      parameters: {proxy: "{{ master }}"}
    - name: the cluster is down
      scenario: redis_error
      durationSeconds: 2
      parameters: {proxy: "{{ proxy }}", error: clusterdown}
