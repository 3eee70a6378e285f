# Memory use grows from step to step, until the kernel kills a process.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: memory-leak}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service survive a neighbour that leaks memory?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: less and less memory
      scenario: memory_pressure
      durationSeconds: 30
      ramp: {parameter: percent, from: 40, to: 95, steps: 5}
