# What docs/guides/kubernetes.md runs first: one of the pods behind a service of Kubernetes is cut off for twenty seconds.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: one-pod-cut-off, namespace: shop}
spec:
  description: Do customers notice when one of the web pods is cut off?
  targetServices: [{name: web}]
  steadyState:
    - name: the shop answers
      type: http
      parameters: {url: "http://web.shop/"}
      expect: {maxLatencyMs: 500}
      failureThreshold: 15 # a few bad answers end nothing: the assertion judges them together
  assertions: [{probe: the shop answers, minSuccessRate: 0.8}]
  steps:
    - {name: cut off, scenario: partition, durationSeconds: 20}
  safety: {maxPods: 1}
