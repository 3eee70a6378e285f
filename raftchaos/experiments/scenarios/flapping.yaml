# A service comes and goes every few seconds. Health checks and circuit breakers must not flap with it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: flapping}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service stay stable while a dependency goes down and comes back again and again?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: gone for five seconds of twenty
      scenario: reset_peer
      durationSeconds: 120
      parameters: {pulse: {activeSeconds: 5, dormantSeconds: 15}}    # and proxy: payments
