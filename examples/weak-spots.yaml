# An automatic search: each participating request gets its own set of faults. docs/how-to/weak-spots.md explains it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: weak-spots
spec:
  description: What is the smallest set of faults that breaks the shop?
  steadyState:
    - name: customers are served
      type: traffic
      parameters: {proxy: shop}
      expect: {errorShareBelow: 0.01, latency: {belowMs: 1000, forShare: 0.99}}
  explore:                        # in place of steps
    entry: shop                   # the proxy in front of the service
    proxies: [prices, catalogue, stock, payments]
    faults:
      - {name: down, type: http_error, parameters: {statusCode: 503}}
      - {name: slow, type: latency, parameters: {latencyMs: 3000}}
    atOnce: 2                     # maximum number of faults in a weak spot
    known: [[payments.down]]      # accepted weak spots: not tried, and do not fail the task
  safety:
    customersPercent: 5           # percentage of the requests that take part
    failedRequestsAtMost: 2000    # total number of requests that the faults may break
    deadlineSeconds: 1800
