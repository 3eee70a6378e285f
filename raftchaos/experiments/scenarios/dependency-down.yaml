# A dependency resets all connections, including those of pools. Name its proxy; otherwise every proxy resets them.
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
      scenario: reset_peer
      durationSeconds: 60
      # parameters: {proxy: payments}
