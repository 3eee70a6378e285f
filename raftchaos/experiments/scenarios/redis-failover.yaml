# Redis fails over with sentinels: its primary is gone, and comes back as a replica, to which clients stay connected.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: redis-failover}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: redis                          # to the primary
  description: Does the service survive a failover of Redis?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: the primary is gone
      durationSeconds: 10
      faults: [{type: reset_peer}, {type: connection_refused}]
      parameters: {proxy: "{{ proxy }}"}
    - name: it is a replica now
      scenario: redis_error
      durationSeconds: 20
      parameters: {proxy: "{{ proxy }}", error: readonly}
