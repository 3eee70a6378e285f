# All CPUs of a node are busy.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: cpu-saturation}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Is the service fast enough while all CPUs of a node are busy?
  targetNodes: {count: 1}
  steadyState:
    - name: the service answers in time
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline      # twice the usual response time, plus one second
  steps:
    - {name: busy, scenario: cpu_load, durationSeconds: 120, parameters: {percent: 100}}
