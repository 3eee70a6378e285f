# An external provider has a typical outage: errors at first, then slow responses, then it recovers.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: provider-down}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: provider                       # to the provider
    errorsOf: openai                      # or anthropic, gemini, s3, stripe
    seconds: 60                           # of each step
  description: Does the service survive the outage of a provider, and the slow hour after it?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: it is down
      scenario: http_error
      durationSeconds: "{{ seconds }}"
      parameters: {proxy: "{{ proxy }}", statusCode: 503, provider: "{{ errorsOf }}"}
    - name: it is back, but slow
      scenario: latency
      durationSeconds: "{{ seconds }}"
      parameters: {proxy: "{{ proxy }}", latencyMs: 5000, jitterMs: 2000}
