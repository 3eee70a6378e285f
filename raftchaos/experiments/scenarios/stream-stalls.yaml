# A language model starts to respond and then stalls, while the connection stays open.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: stream-stalls}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: provider                       # to the model
    seconds: 60                           # of each step
  description: Does the service notice a stalled stream?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: nothing after the third event
      scenario: http_abort
      durationSeconds: "{{ seconds }}"
      parameters: {proxy: "{{ proxy }}", afterEvents: 3, ending: stall}
