# PostgreSQL fails over: its sessions end, connections are refused for a while, and then clients reach a replica that is not yet promoted.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: postgresql-failover}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: postgresql                     # to the primary
  description: Does the service recover by itself after a failover of its database?
  steadyState:
    - name: the service answers
      type: http
      parameters: {url: "{{ url }}"}
      timeoutSeconds: baseline
      during: [before, after]             # it may fail while there is no database
  recoveryTimeoutSeconds: 10
  steps:
    - name: the primary shuts down
      durationSeconds: 5
      faults:
        - {type: postgresql_error, parameters: {error: admin_shutdown}}
        - {type: connection_refused}
      parameters: {proxy: "{{ proxy }}"}
    - name: a replica is not promoted yet
      scenario: postgresql_error
      durationSeconds: 5
      parameters: {proxy: "{{ proxy }}", error: read_only_sql_transaction}
