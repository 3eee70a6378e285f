# A service is gone for a while. When it comes back all of its clients come at once.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: thundering-herd}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
  description: Does the service survive the rush when it comes back?
  steadyState:
    - name: the service answers
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline
      during: [before, after]       # meanwhile it is gone
  recoveryTimeoutSeconds: 30
  steps:
    - {name: gone, scenario: reset_peer, durationSeconds: 45}
