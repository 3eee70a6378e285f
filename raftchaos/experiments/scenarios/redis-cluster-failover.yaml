# A master of Redis Cluster dies. Until the others agree on that, only its slots fail; then all do, until a replica takes over.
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
      durationSeconds: 15           # the default of cluster-node-timeout
      faults: [{type: reset_peer}, {type: connection_refused}]
      parameters: {proxy: "{{ master }}"}
    - name: the cluster is down
      scenario: redis_error
      durationSeconds: 10           # often only 2 s, but the probe tolerates one outage of up to 5 s
      parameters: {proxy: "{{ proxy }}", error: clusterdown}
