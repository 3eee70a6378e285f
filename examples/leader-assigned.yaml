# The leader gives each step to the least loaded node; if that node is lost, another one takes over.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: somewhere-slow
spec:
  description: Does the service notice that one of its nodes is slow, whichever it is?
  coordinationMode: leaderAssigned
  # targetNodes: {selector: {zone: eu-1}}   # only nodes with this label
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:
    - name: users are served
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.01, latency: {maxLatencyMs: 1500}}
  steps:
    - name: slow node
      scenario: slow-backend      # the ChaosScenario below
      durationSeconds: 30
      retries: 2                  # new attempts on other nodes
      parameters:
        latencyMs: 2000           # replaces the 300 of the scenario
    - name: failing node
      scenario: flaky-service     # a built-in scenario
      durationSeconds: 30
      retries: 2
---
apiVersion: raftchaos.io/v1
kind: ChaosScenario
metadata:
  name: slow-backend
spec:
  description: A backend that is slow and sometimes unavailable.
  faults:
    - type: latency
      parameters: {latencyMs: 300, jitterMs: 100}
    - type: http_error
      parameters: {statusCode: 503, probability: 0.05}
