# The fields of the orchestrations of mockforge.io.
apiVersion: mockforge.io/v1
kind: ChaosOrchestration
metadata: {name: !or [a, b], namespace: !or [a, b]}
spec:
  name: !or [a, b]
  description: !or [a, b]
  tags: !or [[a], [b]]
  variables: {ms: !or [1, 2]}
  enableReporting: !or [true, false]
  schedule: !or ["1 * * * *", "2 * * * *"]
  loopOrchestration: !or [true, false]
  maxIterations: !or [2, 3]
  parallel: !or [false, true]
  assertions: !or [[a], [b]]
  targetServices: [{name: !or [a, b], selector: !or [{a: b}, {a: c}], port: !or [1, 2]}]
  hooks:
    - name: !or [a, b]
      type: !or [pre_orchestration, pre_step]
      condition: !or [a, b]
      actions: [{type: !or [http, log], url: !or ["http://a/", "http://b/"], method: !or [POST, PUT], body: !or [a, b]}]
  steps:
    - name: !or [a, b]
      scenario: !or [latency, http_error]
      durationSeconds: !or [10, 20]
      delayBeforeSeconds: !or [1, 2]
      continueOnFailure: !or [true, false]
      condition: !or [a, b]
      parameters: {latency_ms: "{{ ms }}", jitter_ms: !or [1, 2], endpoints: !or [[/a], [/b]]}
    - {scenario: http_error, parameters: {error_rate: !or [0.1, 0.2], status_codes: !or [[500], [503]]}}
    - scenario: network
      parameters: {action: !or [delay, partition], hosts: !or [[a], [b]], delayMs: !or [1, 2], packetLoss: !or [0.1, 0.2]}
    - {scenario: resource, parameters: {resource: !or [cpu, disk], stressLevel: !or [10, 20]}}
    - {scenario: pod_kill, parameters: {action: !or [kill, pause], killCount: !or [2, 3], intervalSeconds: !or [5, 6]}}
---
steps:
  - scenario:
      name: !or [a, slow_backend]
      description: !or [a, b]
      config:
        enabled: !or [true, false]
        circuit_breaker: !or [{a: b}, {a: c}]
        bulkhead: !or [{a: b}, {a: c}]
        latency:
          enabled: !or [true, false]
          fixed_delay_ms: !or [10, 20]
          random_delay_range_ms: !or [[10, 20], [10, 30]]
          jitter_percent: !or [10, 20]
          probability: !or [0.1, 0.2]
        fault_injection:
          http_errors: !or [[500], [503]]
          http_error_probability: !or [0.1, 0.2]
          connection_errors: !or [true, false]
          connection_error_probability: !or [0.1, 0.2]
          timeout_errors: !or [true, false]
          timeout_ms: !or [10, 20]
          timeout_probability: !or [0.1, 0.2]
          partial_responses: !or [true, false]
          partial_response_probability: !or [0.1, 0.2]
          payload_corruption: !or [true, false]
        rate_limit:
          {requests_per_second: !or [1, 2], burst_size: !or [1, 2], per_ip: !or [true, false], per_endpoint: !or [false, true]}
        traffic_shaping:
          bandwidth_limit_bps: !or [1000, 2000]
          packet_loss_percent: !or [1, 2]
          max_connections: !or [1, 2]
          connection_timeout_ms: !or [1, 2]
