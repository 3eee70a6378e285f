# A database takes no more than a few connections, and responds slowly, so that those few are busy.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: connection-pool-exhaustion}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: What does the service do when no connection to its database is free?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: few connections, all busy
      durationSeconds: 60
      faults:                       # at all proxies; `proxy: database` names one
        - {type: connection_limit, parameters: {maxConnections: 5}}
        - {type: latency, parameters: {latencyMs: 1000}}
