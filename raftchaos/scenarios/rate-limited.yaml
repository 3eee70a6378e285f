# A provider returns 429 Too Many Requests, and says when to retry.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: rate-limited}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: provider                       # to the provider
    retryAfter: "5"                       # seconds
    errorsOf: openai                      # or anthropic, gemini, s3, stripe
    seconds: 60                           # of each step
  description: Does the service wait as long as a provider asks it to?
  steadyState:
    - {name: the shop answers, type: http, parameters: {url: "{{ url }}"}}
  steps:
    - name: too many requests
      scenario: http_error
      durationSeconds: "{{ seconds }}"
      parameters:
        proxy: "{{ proxy }}"
        statusCode: 429
        headers: {Retry-After: "{{ retryAfter }}"}
        provider: "{{ errorsOf }}"
  assertions:
    - {proxy: "{{ proxy }}", retryAmplificationBelow: 3}
