# A dependency is gone for a while. When it comes back, all requests that have waited for it or retried arrive at once.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: thundering-herd}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    requestsPerSecond: 10                 # as in production: the rush grows with it
  description: Does the service survive the rush when a dependency comes back?
  load:                             # users keep arriving during the outage
    - {name: users, url: "{{ url }}", requestsPerSecond: "{{ requestsPerSecond }}"}
  steadyState:
    - name: the service answers
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline
      during: [before, after]       # meanwhile it may fail
  recoveryTimeoutSeconds: 30
  steps:
    - name: gone
      scenario: reset_peer
      durationSeconds: 45
      # parameters: {proxy: payments}
