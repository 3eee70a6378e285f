# The shortest experiment with a verdict: 100 ms of latency for 60 seconds, on all proxies of all active nodes.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: minimal}
spec:
  steadyState: [{name: the service answers, type: http, parameters: {url: "http://127.0.0.1:8080/"}}]
  steps: [{name: test, scenario: latency}]
