# Written by `raftchaos init --service "shop"`. With --force, that replaces 9-shop-cache-start-during-outage.yaml.
# The `service` probe watches the instance with the fault: its responses, its processes and its work.
# A probe with `during: [before, after]` may fail during the fault, but must recover.
# The annotations give the experiment its place in the result matrix of `raftchaos run`.
# To accept that it fails, add the annotation `raftchaos.io/accepted: YOUR REASON`.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: shop-cache-start-during-outage
  annotations:
    raftchaos.io/service: shop
    raftchaos.io/dependency: cache
    raftchaos.io/fault: start-during-outage
spec:
  description: Does shop recover if cache is down while it starts?
  targetNodes:
    count: 1
  recoveryTimeoutSeconds: 90
  steadyState:
  - name: service shop
    type: service
    parameters:
      service: shop
      dependency: cache
    during:
    - before
    - after
  steps:
  - name: starts during an outage
    faults:
    - type: packet_reject
      parameters:
        service: shop
        dependency: cache
    - type: process_restart
      parameters:
        service: shop
    durationSeconds: 30
  safety:
    allow:
    - restartService
