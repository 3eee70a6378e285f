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
