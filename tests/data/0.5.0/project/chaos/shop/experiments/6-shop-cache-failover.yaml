# Written by `raftchaos init --service "shop"`. With --force, that replaces 6-shop-cache-failover.yaml.
# The `service` probe watches the instance with the fault: its responses, its processes and its work.
# A probe with `during: [before, after]` may fail during the fault, but must recover.
# The annotations give the experiment its place in the result matrix of `raftchaos run`.
# To accept that it fails, add the annotation `raftchaos.io/accepted: YOUR REASON`.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: shop-cache-failover
  annotations:
    raftchaos.io/service: shop
    raftchaos.io/dependency: cache
    raftchaos.io/fault: failover
spec:
  description: Does shop keep working while cache fails over?
  targetNodes:
    count: 1
  recoveryTimeoutSeconds: 90
  steadyState:
  - name: service shop
    type: service
    parameters:
      service: shop
      dependency: cache
  steps:
  - name: old connections are silent
    scenario: dead_connections
    durationSeconds: 240
    parameters:
      service: shop
      dependency: cache
    until: recovered
