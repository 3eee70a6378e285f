# All targets run each step together; the next step starts when the last target has finished.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow-and-failing-payments
spec:
  description: Does checkout survive slow and failing payments?
  coordinationMode: parallel
  targetNodes:
    percent: 50                   # of the active nodes, rounded up; or names, selector, count
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:                    # what must be true of the service; if it breaks, all faults are reverted at once
    - name: users are served
      type: traffic
      parameters: {load: users}   # if omitted, all traffic through the proxies, including the injected errors
      expect: {maxErrorRate: 0.01}
  steps:
    - name: slow payments
      scenario: latency           # a fault type: `raftchaos fault types` lists them
      durationSeconds: 30
      parameters:
        # proxy: payments         # a proxy's name, or a list; if omitted, all proxies of the targets
        latencyMs: 300
        jitterMs: 50
    - name: failing payments
      scenario: http_error
      durationSeconds: 30
      delayBeforeSeconds: 10      # time to settle after the previous step
      continueOnFailure: true     # continue even if a node is lost
      parameters:
        statusCodes: [500, 503]
        probability: 0.2          # every fifth request
  safety:
    maxPercent: 67                # limit on the nodes with active faults, across all tasks; rounded down
    deadlineSeconds: 600          # the task ends, and its faults are reverted, after at most this long
