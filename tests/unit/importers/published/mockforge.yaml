# Orchestrations of mockforge.io, as resources and as files.
apiVersion: mockforge.io/v1
kind: ChaosOrchestration
metadata: {name: progressive, namespace: shop}
spec:
  name: Progressive load
  description: More and more
  schedule: "0 2 * * *"
  targetServices: [{name: cart, namespace: shop}]
  variables: {delay: "250"}
  steps:
    - {name: slow, scenario: network-latency, durationSeconds: 60, parameters: {latencyMs: "{{ delay }}"}}
    - {name: loss, scenario: packet-loss, durationSeconds: 30, delayBeforeSeconds: 10, continueOnFailure: true, parameters: {lossPercent: 0.05}}
    - {name: kill, scenario: pod-kill, durationSeconds: 30, parameters: {intervalSeconds: 10}}
  hooks: [{name: tell, hookType: pre_orchestration, actions: [{type: log}]}]
  assertions: [{type: metric}]
---
name: snakes
description: As files of the command line
steps:
  - {name: errors, scenario: http_errors, duration_seconds: 30, parameters: {error_rate: 25, status_codes: [500, 503]}}
  - {name: cpu, scenario: cpu_stress, duration_seconds: 10, delay_before_seconds: 5, parameters: {stress_level: 90}}
  - {name: odd, scenario: quantum_flip}
