# Half of the responses are errors. Clients that keep retrying make it worse. Name the proxy, here payments.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: retry-storm}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: payments                       # to the service that fails
  description: Do clients react to errors with a storm of retries?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: half of the requests fail
      scenario: http_error
      durationSeconds: 60
      parameters: {proxy: "{{ proxy }}", statusCode: 503, probability: 0.5}
  assertions:
    - {proxy: "{{ proxy }}", maxRetryAmplification: 2}
