# An automatic search: each participating request gets its own set of faults. docs/how-to/weak-spots.md explains it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: weak-spots
spec:
  description: What is the least that breaks the shop?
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
    atOnce: 2                     # how many faults a weak spot may need
    known: [[payments.down]]      # accepted: not tried, and no failure
  safety:
    customersPercent: 5           # of the requests take part
    failedRequestsAtMost: 2000    # that the faults may cost, all together
    deadlineSeconds: 1800
