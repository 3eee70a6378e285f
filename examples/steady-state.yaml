# Does the shop survive a slow payment service? Probes check the shop throughout; if it breaks, the task fails.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow-payments
spec:
  description: Does checkout survive slow payments?
  steadyState:
    - name: few requests fail     # among all requests that the peers' proxies relay
      type: traffic
      expect: {maxErrorRate: 0.01}
    - name: checkout answers
      type: http                  # docs/reference/probes.md lists the types
      parameters: {url: "http://127.0.0.1:8080/checkout"}
      expect:
        status: 200
        maxLatencyMs: 800
        body: {jsonPath: $.status, equals: ok}
  recoveryTimeoutSeconds: 30        # after the last fault; default 60
  steps:
    - name: slow payments
      scenario: latency
      durationSeconds: 60
      parameters: {latencyMs: 300}
