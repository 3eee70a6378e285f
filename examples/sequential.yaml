# The nodes take turns in the order of their names. Each runs all steps, so only one node has faults at a time.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: rolling-resets
spec:
  description: Does every client cope with a reset connection, node by node?
  coordinationMode: sequential
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:
    - name: users are served
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.01}
  steps:
    - name: resets
      scenario: reset_peer
      durationSeconds: 20
      parameters:
        probability: 0.5          # every second connection
        afterMs: 50               # time until the connection is reset
    - name: calm
      scenario: latency
      durationSeconds: 10
      parameters: {latencyMs: 20}
  safety:
    maxNodes: 1
    deadlineSeconds: 1800
