# Written by `raftchaos init --service "shop"`. With --force, that replaces 1-shop-cache-short-outage.yaml.
# The `service` probe watches the instance with the fault: its responses, its processes and its work.
# A probe with `during: [before, after]` may fail during the fault, but must recover.
# The annotations give the experiment its place in the result matrix of `raftchaos run`.
# To accept that it fails, add the annotation `raftchaos.io/accepted: YOUR REASON`.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: shop-cache-short-outage
  annotations:
    raftchaos.io/service: shop
    raftchaos.io/dependency: cache
    raftchaos.io/fault: short-outage
spec:
  description: Does shop keep working while cache is briefly down?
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
  - name: outage 1
    scenario: packet_reject
    durationSeconds: 3
    parameters:
      service: shop
      dependency: cache
  - name: outage 2
    scenario: packet_reject
    durationSeconds: 3
    parameters:
      service: shop
      dependency: cache
  - name: outage 3
    scenario: packet_reject
    durationSeconds: 3
    parameters:
      service: shop
      dependency: cache
# Ask the shop's team before you run this.
