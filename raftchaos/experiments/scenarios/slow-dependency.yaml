# A dependency responds more and more slowly, until your service fails.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-dependency}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: How slow may a dependency become before the service fails?
  steadyState:
    - name: the service answers in time
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline      # twice the usual response time, plus one second
  steps:
    - name: slower and slower
      scenario: latency
      durationSeconds: 30           # of each strength at most
      bisect: {parameter: latencyMs, from: 100, to: 5000}
      # parameters: {proxy: payments}
