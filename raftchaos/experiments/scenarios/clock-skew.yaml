# A program runs with a clock that is wrong: tokens have expired, or are not valid yet. The program is an executable in the
# --plugins folder of the peer; it should use your service as its clients do.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: clock-skew}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    program: use-the-service
  description: Does the service understand clients whose clocks are wrong?
  targetNodes: {count: 1}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: ten minutes ahead
      scenario: clock_offset
      durationSeconds: 60
      parameters: {command: ["{{ program }}"], offsetSeconds: 600}
    - name: ten minutes behind
      scenario: clock_offset
      durationSeconds: 60
      parameters: {command: ["{{ program }}"], offsetSeconds: -600}
