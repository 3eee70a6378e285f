# Kubernetes: a pod of a Deployment is deleted, as a rollout or an eviction does it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: pod-deleted}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://web.shop/"               # your service
    namespace: shop
    app: web                              # the label `app` of the Deployment's pods
  description: Do users notice when a pod is deleted?
  targetPods: {namespace: "{{ namespace }}", selector: {app: "{{ app }}"}}
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline, intervalSeconds: 0.5}
  steps:
    - name: a pod is deleted
      scenario: pod_kill            # with `parameters: {graceSeconds: 0}` it has no time to end
      durationSeconds: 120          # at most: the step ends when another pod is ready
  safety: {maxPods: 1}
