# A dependency refuses all connections. Name its proxy; otherwise every proxy refuses them.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: dependency-down}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service work while a dependency is down?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: it is down
      scenario: connection_refused
      durationSeconds: 60
      # parameters: {proxy: payments}
