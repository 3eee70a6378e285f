# Each step is offered to all targets; the first nodes to claim a step run it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: volunteers
spec:
  description: Do clients cope when any two nodes misbehave?
  coordinationMode: peerToPeer
  targetNodes:
    count: 2                      # how many nodes run each step; default 1
    onNoTargets: skip             # no active node: end the task instead of failing it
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
    - name: slow answers
      scenario: latency
      durationSeconds: 30
      parameters: {latencyMs: 250, direction: both}
    - name: errors
      scenario: http_error
      durationSeconds: 30
      parameters: {statusCode: 429, probability: 0.3}
  seed: 7                         # seeds every random choice; default: a hash of the name
