# What a ChaosEngine of Litmus says, in our words. docs/guides/migrating.md lists more equivalents.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: from-litmus, namespace: shop}
spec:
  targetPods: {selector: {app: web}, percent: 50} # appinfo, and PODS_AFFECTED_PERC
  steadyState:
    - name: the shop answers # httpProbe
      type: http
      parameters: {url: "http://web.shop/"}
      expect: {status: 200}
      during: [chaos] # `mode: OnChaos`
      failureThreshold: 5
    - name: a pod is ready # k8sProbe
      type: kubernetes
      parameters: {namespace: shop, selector: {app: web}}
      during: [before, after] # `mode: Edge`
      timeoutSeconds: 5
  steps:
    - name: pod-delete
      scenario: pod_kill
      durationSeconds: 30 # TOTAL_CHAOS_DURATION
      parameters: {every: {seconds: 10}} # CHAOS_INTERVAL; `graceSeconds: 0` for FORCE
