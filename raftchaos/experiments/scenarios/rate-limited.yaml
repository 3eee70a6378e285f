# A provider returns 429 Too Many Requests, says when to retry, and accepts requests again by then. This repeats. A client that
# waits makes no retry while the provider refuses, so the provider gets more requests in that time only if clients retry too early.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: rate-limited}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: provider                       # to the provider
    retryAfter: 8                         # seconds, at least 5
    errorsOf: openai                      # or anthropic, gemini, s3, stripe
    seconds: 60                           # of each step
  description: Does the service wait as long as a provider asks it to?
  load:                             # at a constant rate, even while requests wait
    - {name: users, url: "{{ url }}", requestsPerSecond: 2, timeoutSeconds: 60}
  steadyState:
    - name: the service answers
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.05}
      during: [before, after]       # meanwhile its users may have to wait, or be asked to come back
  steps:
    - name: too many requests
      scenario: http_error
      durationSeconds: "{{ seconds }}"
      parameters:
        proxy: "{{ proxy }}"
        statusCode: 429
        headers: {Retry-After: "{{ retryAfter | string }}"}
        provider: "{{ errorsOf }}"
        pulse:                      # it ends two seconds early, so that a punctual retry never counts as too early
          activeSeconds: "{{ retryAfter - 2 if retryAfter >= 5 else 'retryAfter is below 5' }}"
          dormantSeconds: "{{ retryAfter + 4 }}"
  assertions:
    - {proxy: "{{ proxy }}", maxRetryAmplification: 1.4}
