# What a Workflow of Chaos Mesh says, in our words. docs/guides/migrating.md lists what has no equivalent.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: from-chaos-mesh, namespace: shop}
spec:
  steadyState: # a StatusCheck with `mode: Continuous`; it also runs before and after the faults
    - {name: the shop answers, type: http, parameters: {url: "http://web.shop/"}, expect: {status: 200}, failureThreshold: 5}
  targetPods: {selector: {app: web}} # labelSelectors; one pod, as with `mode: one`
  steps: # children of a template Serial; with `stepsInParallel: true` those of a template Parallel
    - name: stress # StressChaos
      scenario: cpu_load
      durationSeconds: 20
      parameters: {workers: 1, percent: 20}
    - name: network # NetworkChaos with `action: delay`; here it is done to the port of the pods, on any kernel
      scenario: latency
      delayBeforeSeconds: 5 # a template Suspend
      durationSeconds: 20
      targetPods: {selector: {app: web}, percent: 100} # `mode: all`
      parameters: {latencyMs: 90, jitterMs: 90}
    - name: kill # PodChaos with `action: pod-kill`
      scenario: pod_kill
      durationSeconds: 20
      parameters: {every: {seconds: 10}}
