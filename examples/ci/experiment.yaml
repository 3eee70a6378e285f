# Does the service stay fast enough when its network is slow? The probe is also the traffic that the fault touches.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-network}
spec:
  steadyState:
    - name: pages are served
      type: http
      parameters: {url: "http://127.0.0.1:9101/"}
      expect: {status: 200, maxLatencyMs: 900}
  steps:
    - name: slow
      scenario: latency
      durationSeconds: 10
      parameters: {proxy: web, latencyMs: 200}
  safety:
    deadlineSeconds: 120            # a job that is killed outright can say nothing: the cluster ends the task by itself
