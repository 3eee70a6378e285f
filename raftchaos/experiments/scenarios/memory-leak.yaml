# Another program takes more memory from step to step. That evicts the page cache, causes swapping, and trips limits on free
# memory. A reserve always stays free, so this does not test a kill by the kernel: use the fault process_kill for that.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: memory-leak}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service survive a neighbor that leaks memory?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: less and less memory
      scenario: memory_pressure
      durationSeconds: 30
      ramp: {parameter: percent, from: 40, to: 95, steps: 5}
