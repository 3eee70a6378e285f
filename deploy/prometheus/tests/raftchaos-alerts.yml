# `promtool test rules`: each alert fires in its case, and not in its neighbour's.
rule_files:
  - ../rules/raftchaos-alerts.yml
  - ../rules/raftchaos-recording.yml
evaluation_interval: 5s
tests:
  - name: nobody leads for longer than an election takes
    interval: 5s
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x3 0x20"}
      - {series: 'raftchaos_is_leader{job="j", instance="b"}', values: "0x24"}
      - {series: 'raftchaos_ready{job="j", instance="a"}', values: "1x3 0x20"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1x3 0x20"}
    alert_rule_test:
      - {eval_time: 25s, alertname: RaftchaosNoLeader, exp_alerts: []}
      - eval_time: 60s
        alertname: RaftchaosNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: j}
            exp_annotations:
              summary: "No peer of j leads: nothing is planned and nothing new starts."
              description: "Active faults end with their leases. The peers that are scraped see no leader for 15 seconds."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnoleader
  - name: the leadership moves to another peer
    interval: 5s
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x5 0x20"}
      - {series: 'raftchaos_is_leader{job="j", instance="b"}', values: "0x7 1x18"}
      - {series: 'raftchaos_ready{job="j", instance="a"}', values: "1x5 0x20"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1x5 0 1x20"}
    alert_rule_test:
      - {eval_time: 60s, alertname: RaftchaosNoLeader, exp_alerts: []}
  - name: the leader leads, and is not scraped
    interval: 5s
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x3 stale"}
      - {series: 'raftchaos_is_leader{job="j", instance="b"}', values: "0x24"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1x24"}
    alert_rule_test:
      - {eval_time: 60s, alertname: RaftchaosNoLeader, exp_alerts: []}

  - name: the leader changes twice a minute, and then stays
    interval: 30s
    input_series:
      - {series: 'raftchaos_leader_changes_total{job="j", instance="a"}', values: "1x20 2+1x7 9x30"}
      - {series: 'raftchaos_leader_changes_total{job="j", instance="b"}', values: "0x20 1+1x7 8x30"}
      - {series: 'raftchaos_raft_voters{job="j", instance="a"}', values: "3x60"}
    alert_rule_test:
      - {eval_time: 11m, alertname: RaftchaosFrequentElections, exp_alerts: []}
      - eval_time: 15m
        alertname: RaftchaosFrequentElections
        exp_alerts:
          - exp_labels: {severity: warning, job: j}
            exp_annotations:
              summary: "The leader of j has changed 8 times in 10 minutes."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosfrequentelections
      - {eval_time: 25m, alertname: RaftchaosFrequentElections, exp_alerts: []}
  - name: a rolling restart meets the leader at each of three peers
    interval: 30s
    input_series:
      - {series: 'raftchaos_leader_changes_total{job="j", instance="a"}', values: "7x20 0 1 2x20"}
      - {series: 'raftchaos_leader_changes_total{job="j", instance="b"}', values: "7x20 8 0 1x20"}
      - {series: 'raftchaos_leader_changes_total{job="j", instance="c"}', values: "7x20 8 9 10 0x19"}
      - {series: 'raftchaos_raft_voters{job="j", instance="a"}', values: "3x60"}
    alert_rule_test:
      - {eval_time: 15m, alertname: RaftchaosFrequentElections, exp_alerts: []}

  - name: no peer can be scraped
    interval: 5s
    input_series:
      - {series: 'up{job="raftchaos-east", instance="a"}', values: "1x3 0x40"}
      - {series: 'up{job="raftchaos-east", instance="b"}', values: "1x3 0x40"}
      - {series: 'up{job="raftchaos-west", instance="c"}', values: "1x43"}
    alert_rule_test:
      - {eval_time: 30s, alertname: RaftchaosNotScraped, exp_alerts: []}
      - eval_time: 120s
        alertname: RaftchaosNotScraped
        exp_alerts:
          - exp_labels: {severity: critical, job: raftchaos-east}
            exp_annotations:
              summary: "No peer of raftchaos-east can be scraped: no other alert can fire."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnotscraped
  - name: there is no peer to scrape
    interval: 5s
    input_series:
      - {series: 'up{job="node", instance="a"}', values: "1x43"}
    alert_rule_test:
      - eval_time: 120s
        alertname: RaftchaosNotScraped
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No peer of raftchaos can be scraped: no other alert can fire."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnotscraped
  - name: one of two peers can be scraped
    interval: 5s
    input_series:
      - {series: 'up{job="raftchaos", instance="a"}', values: "1x43"}
      - {series: 'up{job="raftchaos", instance="b"}', values: "1x3 0x40"}
    alert_rule_test:
      - {eval_time: 200s, alertname: RaftchaosNotScraped, exp_alerts: []}

  - name: one peer cannot be scraped for minutes
    interval: 5s
    input_series:
      - {series: 'up{job="raftchaos", instance="a"}', values: "1x43"}
      - {series: 'up{job="raftchaos", instance="b"}', values: "1x3 0x40"}
    alert_rule_test:
      - {eval_time: 60s, alertname: RaftchaosPeerNotScraped, exp_alerts: []}
      - eval_time: 200s
        alertname: RaftchaosPeerNotScraped
        exp_alerts:
          - exp_labels: {severity: warning, job: raftchaos, instance: b}
            exp_annotations:
              summary: "b of raftchaos cannot be scraped: nothing is known of the faults there."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaospeernotscraped
  - name: a peer is started again, and another target that is none of ours is gone
    interval: 5s
    input_series:
      - {series: 'up{job="raftchaos", instance="b"}', values: "1x3 0x6 1x40"}
      - {series: 'up{job="node", instance="b"}', values: "0x50"}
    alert_rule_test:
      - {eval_time: 200s, alertname: RaftchaosPeerNotScraped, exp_alerts: []}

  - name: one of three voters is lost
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_quorum_margin{job="j", instance="a"}', values: "1x3 0x40"}
      - {series: 'raftchaos_raft_voters{job="j", instance="a"}', values: "3x43"}
    alert_rule_test:
      - {eval_time: 30s, alertname: RaftchaosQuorumAtRisk, exp_alerts: []}
      - eval_time: 120s
        alertname: RaftchaosQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, job: j}
            exp_annotations:
              summary: "j cannot lose one more voter (margin 0)."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosquorumatrisk
  - name: one of five voters is lost, and a cluster of one never could lose any
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_quorum_margin{job="j", instance="a"}', values: "2x3 1x40"}
      - {series: 'raftchaos_raft_voters{job="j", instance="a"}', values: "5x43"}
      - {series: 'raftchaos_raft_quorum_margin{job="single", instance="s"}', values: "0x43"}
      - {series: 'raftchaos_raft_voters{job="single", instance="s"}', values: "1x43"}
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosQuorumAtRisk, exp_alerts: []}
  - name: one of five voters is cut off and reaches itself alone
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_quorum_margin{job="j", instance="a"}', values: "2x3 1x40"}
      - {series: 'raftchaos_raft_quorum_margin{job="j", instance="e"}', values: "2x3 -2x40"}
      - {series: 'raftchaos_raft_voters{job="j", instance="a"}', values: "5x43"}
      - {series: 'raftchaos_raft_voters{job="j", instance="e"}', values: "5x43"}
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosQuorumAtRisk, exp_alerts: []}

  - name: a node has failed
    interval: 5s
    input_series:
      - {series: 'raftchaos_node_status{job="j", instance="a", node="n3", status="failed"}', values: "0x3 1x40"}
      - {series: 'raftchaos_node_status{job="j", instance="b", node="n3", status="failed"}', values: "0x3 1x40"}
    alert_rule_test:
      - {eval_time: 30s, alertname: RaftchaosNodeFailed, exp_alerts: []}
      - eval_time: 120s
        alertname: RaftchaosNodeFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: j, node: n3}
            exp_annotations:
              summary: "Node n3 of j does not respond."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnodefailed
  - name: the state of one peer differs until it is replaced, and another is named for one comparison
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_state_differs{job="j", instance="a"}', values: "0x5 1x17 0x24"}
      - {series: 'raftchaos_raft_state_differs{job="j", instance="b"}', values: "0x13 1x1 0x32"}
    alert_rule_test:
      - {eval_time: 15s, alertname: RaftchaosStateDiffers, exp_alerts: []}
      - eval_time: 75s
        alertname: RaftchaosStateDiffers
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a}
            exp_annotations:
              summary: "The replicated state of a differs from that of other peers of j."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosstatediffers
      - {eval_time: 180s, alertname: RaftchaosStateDiffers, exp_alerts: []}
  - name: all peers have the same state
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_state_differs{job="j", instance="a"}', values: "0x43"}
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosStateDiffers, exp_alerts: []}

  - name: a disk is full for a minute
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_disk_full{job="j", instance="a"}', values: "0x5 1x11 0x30"}
      - {series: 'raftchaos_raft_disk_full{job="j", instance="b"}', values: "0x48"}
    alert_rule_test:
      - {eval_time: 15s, alertname: RaftchaosDiskFull, exp_alerts: []}
      - eval_time: 60s
        alertname: RaftchaosDiskFull
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: "The disk of a is full: its proxies relay, but it does not vote or run faults."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosdiskfull
      - {eval_time: 180s, alertname: RaftchaosDiskFull, exp_alerts: []}
  - name: no disk is full
    interval: 5s
    input_series:
      - {series: 'raftchaos_raft_disk_full{job="j", instance="a"}', values: "0x43"}
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosDiskFull, exp_alerts: []}
  - name: a node is only degraded
    interval: 5s
    input_series:
      - {series: 'raftchaos_node_status{job="j", instance="a", node="n3", status="failed"}', values: "0x43"}
      - {series: 'raftchaos_node_status{job="j", instance="a", node="n3", status="degraded"}', values: "1x43"}
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosNodeFailed, exp_alerts: []}

  - name: a fault cannot be reverted
    interval: 5s
    input_series:
      - {series: 'raftchaos_revert_failures_total{job="j", instance="a", fault="network_loss"}', values: "0x3 1x20"}
      - {series: 'raftchaos_revert_failures_total{job="j", instance="a", fault="latency"}', values: "7x23"}
    alert_rule_test:
      - eval_time: 60s
        alertname: RaftchaosRevertFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a, fault: network_loss}
            exp_annotations:
              summary: "a could not revert network_loss and tries again."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosrevertfailed
  - name: it could not once, long ago
    interval: 5s
    input_series:
      - {series: 'raftchaos_revert_failures_total{job="j", instance="a", fault="latency"}', values: "7x100"}
    alert_rule_test:
      - {eval_time: 400s, alertname: RaftchaosRevertFailed, exp_alerts: []}

  - name: a revert stays unconfirmed until it is dismissed
    interval: 5s
    input_series:
      - {series: 'raftchaos_unconfirmed_reverts{job="j", instance="a", status="nodeLost"}', values: "1x20 0x30"}
      - {series: 'raftchaos_unconfirmed_reverts{job="j", instance="a", status="dismissed"}', values: "0x20 1x30"}
    alert_rule_test:
      - eval_time: 90s
        alertname: RaftchaosRevertUnconfirmed
        exp_alerts:
          - exp_labels: {severity: critical, job: j, status: nodeLost}
            exp_annotations:
              summary: "The faults of 1 ended runs of j may still be active (nodeLost)."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosrevertunconfirmed
      - {eval_time: 240s, alertname: RaftchaosRevertUnconfirmed, exp_alerts: []}
  - name: a lost node returns and confirms its revert within a minute
    interval: 5s
    input_series:
      - {series: 'raftchaos_unconfirmed_reverts{job="j", instance="a", status="nodeLost"}', values: "0x3 1x8 0x12"}
    alert_rule_test:
      - {eval_time: 55s, alertname: RaftchaosRevertUnconfirmed, exp_alerts: []}
      - {eval_time: 90s, alertname: RaftchaosRevertUnconfirmed, exp_alerts: []}

  - name: a fault outlives its lease
    interval: 5s
    input_series:
      - {series: 'raftchaos_orphaned_faults{job="j", instance="a"}', values: "0x3 2x20"}
    alert_rule_test:
      - {eval_time: 30s, alertname: RaftchaosFaultPastItsLease, exp_alerts: []}
      - eval_time: 90s
        alertname: RaftchaosFaultPastItsLease
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a}
            exp_annotations:
              summary: "2 faults are active at a without a live lease."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosfaultpastitslease
  - name: faults are active within their leases
    interval: 5s
    input_series:
      - {series: 'raftchaos_orphaned_faults{job="j", instance="a"}', values: "0x23"}
      - {series: 'raftchaos_active_faults{job="j", instance="a", fault="latency"}', values: "2x23"}
    alert_rule_test:
      - {eval_time: 90s, alertname: RaftchaosFaultPastItsLease, exp_alerts: []}

  - name: three anomalies that no fault explains
    interval: 5s
    input_series:
      - series: 'raftchaos_anomalies_total{job="j", instance="a", type="event_spike", severity="high", expected="false"}'
        values: "0x3 4x30"
    alert_rule_test:
      - eval_time: 120s
        alertname: RaftchaosAnomalyRate
        exp_alerts:
          - exp_labels: {severity: warning, job: j}
            exp_annotations:
              summary: "4 anomalies in 15 minutes at j that no fault explains."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosanomalyrate
  - name: many, and a fault explains them all; and small ones
    interval: 5s
    input_series:
      - series: 'raftchaos_anomalies_total{job="j", instance="a", type="event_spike", severity="high", expected="true"}'
        values: "0x3 40x30"
      - series: 'raftchaos_anomalies_total{job="j", instance="a", type="event_spike", severity="low", expected="false"}'
        values: "0x3 40x30"
    alert_rule_test:
      - {eval_time: 120s, alertname: RaftchaosAnomalyRate, exp_alerts: []}

  - name: a peer's traffic suffers for minutes
    interval: 5s
    input_series:
      - {series: 'raftchaos_health_score{job="j", instance="a", component="total"}', values: "95x3 41x60"}
      - {series: 'raftchaos_health_score{job="j", instance="a", component="availability"}', values: "100x3 10x60"}
      - {series: 'raftchaos_health_score{job="j", instance="busy", component="total"}', values: "20x63"}
      - {series: 'raftchaos_health_score{job="j", instance="busy", component="availability"}', values: "-1x63"}
    alert_rule_test:
      - {eval_time: 60s, alertname: RaftchaosHealthLow, exp_alerts: []}
      - eval_time: 200s
        alertname: RaftchaosHealthLow
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: "The traffic of a has a health of 41 of 100."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoshealthlow
    promql_expr_test:
      - expr: job:raftchaos_healthy:ratio
        eval_time: 200s
        exp_samples: [{labels: 'job:raftchaos_healthy:ratio{job="j"}', value: 0}]
      - expr: job:raftchaos_health_score:min
        eval_time: 200s
        exp_samples: [{labels: 'job:raftchaos_health_score:min{job="j"}', value: 41}]
  - name: nobody can tell (not a number, which this notation cannot say, is no number from 0 either), and one component is low
    interval: 5s
    input_series:
      - {series: 'raftchaos_health_score{job="j", instance="a", component="total"}', values: "-1x63"}
      - {series: 'raftchaos_health_score{job="j", instance="a", component="availability"}', values: "-1x63"}
      - {series: 'raftchaos_health_score{job="j", instance="busy", component="total"}', values: "50x63"}
      - {series: 'raftchaos_health_score{job="j", instance="busy", component="availability"}', values: "-1x63"}
      - {series: 'raftchaos_health_score{job="j", instance="b", component="availability"}', values: "100x63"}
      - {series: 'raftchaos_health_score{job="j", instance="b", component="total"}', values: "85x63"}
      - {series: 'raftchaos_health_score{job="j", instance="b", component="latency"}', values: "30x63"}
    alert_rule_test:
      - {eval_time: 200s, alertname: RaftchaosHealthLow, exp_alerts: []}

  - name: a warning lasts through a restart, and clears when the metric recovers
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="a", metric="error_ratio", proxy="web", series="errors"}', values: "2x6 stale _ _ 1 1 0"}
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftchaosForecastBreach, exp_alerts: []}
      - eval_time: 6m
        alertname: RaftchaosForecastBreach
        exp_alerts: &forecast-breach
          - exp_labels: {severity: warning, job: j, instance: a, metric: error_ratio, proxy: web, series: errors}
            exp_annotations:
              summary: "errors at a is beyond its limit, or is forecast to cross it."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosforecastbreach
      - {eval_time: 9m, alertname: RaftchaosForecastBreach, exp_alerts: *forecast-breach}
      - {eval_time: 11m, alertname: RaftchaosForecastBreach, exp_alerts: *forecast-breach}
      - {eval_time: 12m, alertname: RaftchaosForecastBreach, exp_alerts: []}
  - name: a warning clears when a running analyst drops its series
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="a", metric="error_ratio", proxy="web", series="errors"}', values: "2x6 stale"}
      - {series: 'raftchaos_limit_warning{job="j", instance="a", metric="cpu_percent", series="cpu_percent"}', values: "0x9"}
    alert_rule_test:
      - {eval_time: 6m, alertname: RaftchaosForecastBreach, exp_alerts: *forecast-breach}
      - {eval_time: 7m, alertname: RaftchaosForecastBreach, exp_alerts: []}
  - name: a brief warning before a peer stops, and the warning of an objective
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="a", metric="error_ratio", proxy="web", series="errors"}', values: "2 2 stale"}
      - {series: 'raftchaos_limit_warning{job="j", instance="a", objective="disk", series="disk-1"}', values: "1x9"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosForecastBreach, exp_alerts: []}

  - name: a warning lasts through a takeover, and clears when the new peer says so
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="a", objective="disk", series="disk-1"}', values: "1 1 stale"}
      - {series: 'raftchaos_limit_warning{job="j", instance="b", objective="disk", series="disk-1"}', values: "_ _ _ _ 1 0 stale"}
      - {series: 'raftchaos_objective_series{job="j", instance="b", objective="disk"}', values: "1x9"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1x9"}
    alert_rule_test:
      - eval_time: 0m
        alertname: RaftchaosObjectiveLimit
        exp_alerts: &objective-limit
          - exp_labels: {severity: warning, job: j, objective: disk, series: disk-1}
            exp_annotations:
              summary: "disk-1 is beyond its limit, or is forecast to cross it."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectivelimit
      - {eval_time: 2m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 3m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 4m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 5m, alertname: RaftchaosObjectiveLimit, exp_alerts: []}
      - {eval_time: 7m, alertname: RaftchaosObjectiveLimit, exp_alerts: []}
  - name: a warning lasts while all peers restart, but not forever
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="b", objective="disk", series="disk-1"}', values: "1 1 stale"}
      - {series: 'raftchaos_objective_series{job="j", instance="b", objective="disk"}', values: "1 1 stale"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1 1 stale 0x20"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 15m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 17m, alertname: RaftchaosObjectiveLimit, exp_alerts: []}
  - name: a warning clears when its objective is removed
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="b", objective="disk", series="disk-1"}', values: "1 1 stale"}
      - {series: 'raftchaos_objective_series{job="j", instance="b", objective="disk"}', values: "1 1 stale"}
      - {series: 'raftchaos_ready{job="j", instance="b"}', values: "1x5"}
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftchaosObjectiveLimit, exp_alerts: *objective-limit}
      - {eval_time: 2m, alertname: RaftchaosObjectiveLimit, exp_alerts: []}
  - name: a disk that is below its earlier clean-ups, and the warning of a host
    interval: 1m
    input_series:
      - {series: 'raftchaos_limit_warning{job="j", instance="a", objective="disk", series="disk-1"}', values: "0x9"}
      - {series: 'raftchaos_time_to_limit_seconds{job="j", instance="a", objective="disk", series="disk-1"}', values: "86400x9"}
      - {series: 'raftchaos_limit_warning{job="j", instance="a", metric="cpu_percent", series="cpu_percent"}', values: "2x9"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosObjectiveLimit, exp_alerts: []}

  - name: an anomaly of an objective that asks for alerts
    interval: 1m
    input_series:
      - {series: 'raftchaos_anomaly_severity{job="j", instance="a", objective="disk", series="disk-1", alert="true"}', values: "0 0.7 stale 0x9"}
    alert_rule_test:
      - {eval_time: 0m, alertname: RaftchaosObjectiveAnomaly, exp_alerts: []}
      - eval_time: 1m
        alertname: RaftchaosObjectiveAnomaly
        exp_alerts: &objective-anomaly
          - exp_labels: {severity: warning, job: j, objective: disk, series: disk-1}
            exp_annotations:
              summary: "disk-1 has an anomaly that no fault explains."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectiveanomaly
      - {eval_time: 2m, alertname: RaftchaosObjectiveAnomaly, exp_alerts: *objective-anomaly}
      - {eval_time: 7m, alertname: RaftchaosObjectiveAnomaly, exp_alerts: []}
  - name: an anomaly of any other objective
    interval: 1m
    input_series:
      - {series: 'raftchaos_anomaly_severity{job="j", instance="a", objective="disk", series="disk-1", alert="false"}', values: "1x9"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosObjectiveAnomaly, exp_alerts: []}

  - name: an objective is stale, then unreachable, and then its peer is not scraped
    interval: 1m
    input_series:
      - {series: 'raftchaos_objective_series{job="j", instance="b", objective="disk"}', values: "0x15"}
      - {series: 'raftchaos_objective_status{job="j", instance="a", objective="disk", status="stale"}', values: "1x3 stale"}
      - {series: 'raftchaos_objective_status{job="j", instance="a", objective="disk", status="unreachable"}', values: "_x4 1x3 stale"}
      - {series: 'raftchaos_objective_status{job="j", instance="a", objective="disk", status="ok"}', values: "_x12 1"}
    alert_rule_test:
      - {eval_time: 9m, alertname: RaftchaosObjectiveUnknown, exp_alerts: []}
      - eval_time: 11m
        alertname: RaftchaosObjectiveUnknown
        exp_alerts: &objective-unknown
          - exp_labels: {severity: warning, job: j, objective: disk}
            exp_annotations:
              summary: "The objective disk is unknown: it may cross its limit without an alert."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectiveunknown
      - {eval_time: 12m, alertname: RaftchaosObjectiveUnknown, exp_alerts: []}
  - name: an objective is taken over
    interval: 1m
    input_series:
      - {series: 'raftchaos_objective_series{job="j", instance="b", objective="disk"}', values: "1x15"}
      - {series: 'raftchaos_objective_status{job="j", instance="a", objective="disk", status="ok"}', values: "1x9 stale"}
      - {series: 'raftchaos_objective_status{job="j", instance="b", objective="disk", status="loading"}', values: "_x11 1 stale"}
      - {series: 'raftchaos_objective_status{job="j", instance="b", objective="disk", status="ok"}', values: "_x12 1x3"}
    alert_rule_test:
      - {eval_time: 11m, alertname: RaftchaosObjectiveUnknown, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftchaosObjectiveUnknown, exp_alerts: []}

  - name: faults blind two series of an objective and a proxy for long, and another objective briefly
    interval: 1m
    input_series:
      - {series: 'raftchaos_forecast_blind_seconds{job="j", instance="a", objective="pool", series="pool-1"}', values: "0+60x40 stale"}
      - {series: 'raftchaos_forecast_blind_seconds{job="j", instance="a", objective="pool", series="pool-2"}', values: "0+60x40 stale"}
      - {series: 'raftchaos_forecast_blind_seconds{job="j", instance="b", series="requests"}', values: "0+60x40 stale"}
      - {series: 'raftchaos_forecast_blind_seconds{job="j", instance="a", objective="queue", series="queue"}', values: "_x20 0+60x20 stale"}
    alert_rule_test:
      - {eval_time: 29m, alertname: RaftchaosForecastBlind, exp_alerts: []}
      - eval_time: 32m
        alertname: RaftchaosForecastBlind
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a, objective: pool}
            exp_annotations:
              summary: "Faults have kept pool from being forecast for over 30 minutes."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosforecastblind
          - exp_labels: {severity: warning, job: j, instance: b}
            exp_annotations:
              summary: "Faults have kept b from being forecast for over 30 minutes."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosforecastblind
      - {eval_time: 42m, alertname: RaftchaosForecastBlind, exp_alerts: []}

  - name: faults blind a series twice for 20 minutes, with a pause in between
    interval: 1m
    input_series:
      - {series: 'raftchaos_forecast_blind_seconds{job="j", instance="a", series="requests"}', values: "0+60x20 0x5 0+60x20"}
    alert_rule_test:
      - {eval_time: 35m, alertname: RaftchaosForecastBlind, exp_alerts: []}
      - {eval_time: 47m, alertname: RaftchaosForecastBlind, exp_alerts: []}

  - name: an analyst makes no progress
    interval: 1m
    input_series:
      - {series: 'raftchaos_analyst_stuck{job="j", instance="a"}', values: "0x8 1 1 1 0"}
    alert_rule_test:
      - eval_time: 11m
        alertname: RaftchaosAnalystStuck
        exp_alerts: &analyst-stuck
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: "The analyst of a makes no progress: its warnings are unknown."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosanalyststuck
      - {eval_time: 12m, alertname: RaftchaosAnalystStuck, exp_alerts: []}
  - name: one analyst hangs after each restart, and another is replaced once
    interval: 1m
    input_series:
      - {series: 'raftchaos_process_restarts_total{job="j", instance="a", component="analyst"}', values: "0x2 1x2 2x2 3x40"}
      - {series: 'raftchaos_process_restarts_total{job="j", instance="b", component="analyst"}', values: "0x2 1x46"}
    alert_rule_test:
      - {eval_time: 12m, alertname: RaftchaosAnalystStuck, exp_alerts: *analyst-stuck}
      - {eval_time: 40m, alertname: RaftchaosAnalystStuck, exp_alerts: []}
  - name: an analyst is slow
    interval: 1m
    input_series:
      - {series: 'raftchaos_analyst_stuck{job="j", instance="a"}', values: "0x11 1 1 0"}
    alert_rule_test:
      - {eval_time: 13m, alertname: RaftchaosAnalystStuck, exp_alerts: []}

  - name: a cell fails through an election, and then passes
    interval: 1m
    input_series:
      - series: 'raftchaos_cell_failing_since_timestamp_seconds{job="j", instance="a", experiment="shop-redis-down", caller="shop", dependency="redis", event="down"}'
        values: "_ _ 120x8 stale"
      - series: 'raftchaos_cell_failing_since_timestamp_seconds{job="j", instance="b", experiment="shop-redis-down", caller="shop", dependency="redis", event="down"}'
        values: "_x13 120x7 stale"
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftchaosCellBeganToFail, exp_alerts: []}
      - eval_time: 12m
        alertname: RaftchaosCellBeganToFail
        exp_alerts:
          - exp_labels: {severity: warning, job: j, experiment: shop-redis-down, caller: shop, dependency: redis, event: down}
            exp_annotations:
              summary: "shop has begun to fail the experiment shop-redis-down."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoscellbegantofail
      - {eval_time: 27m, alertname: RaftchaosCellBeganToFail, exp_alerts: []}
  - name: a cell began to fail nine days ago
    interval: 1m
    input_series:
      - {series: 'raftchaos_cell_failing_since_timestamp_seconds{job="j", instance="a", experiment="e"}', values: "-777600x10"}
    alert_rule_test:
      - {eval_time: 5m, alertname: RaftchaosCellBeganToFail, exp_alerts: []}

  - name: a cell has been weaker for nine days
    interval: 1m
    input_series:
      - {series: 'raftchaos_cell_weaker_since_timestamp_seconds{job="j", instance="a", experiment="old"}', values: "-777600x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftchaosCellWeaker, exp_alerts: []}

  - name: a cell becomes weaker and recovers, and another became weaker nine days ago
    interval: 1m
    input_series:
      - {series: 'raftchaos_cell_weaker_since_timestamp_seconds{job="j", instance="a", experiment="e", caller="shop"}', values: "0x5 stale"}
      - {series: 'raftchaos_cell_weaker_since_timestamp_seconds{job="j", instance="a", experiment="old"}', values: "-777600x15"}
    alert_rule_test:
      - eval_time: 3m
        alertname: RaftchaosCellWeaker
        exp_alerts:
          - exp_labels: {severity: warning, job: j, experiment: e, caller: shop}
            exp_annotations:
              summary: "shop has become weaker in the experiment e."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoscellweaker
      - {eval_time: 12m, alertname: RaftchaosCellWeaker, exp_alerts: []}

  - name: a service stays broken through an election, and is then repaired
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x5 stale"}
      - {series: 'raftchaos_is_leader{job="j", instance="b"}', values: "0x7 1x10"}
      - {series: 'raftchaos_service_broken{job="j", instance="a", broken_service="shop"}', values: "1x5 stale"}
      - {series: 'raftchaos_service_broken{job="j", instance="b", broken_service="shop"}', values: "1x11 stale"}
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftchaosServiceLeftBroken, exp_alerts: []}
      - {eval_time: 13m, alertname: RaftchaosServiceLeftBroken, exp_alerts: []}
      - eval_time: 7m
        alertname: RaftchaosServiceLeftBroken
        exp_alerts:
          - exp_labels: {severity: warning, job: j, broken_service: shop}
            exp_annotations:
              summary: "An experiment has left shop broken."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosserviceleftbroken
      - eval_time: 9m
        alertname: RaftchaosServiceLeftBroken
        exp_alerts:
          - exp_labels: {severity: warning, job: j, broken_service: shop}
            exp_annotations:
              summary: "An experiment has left shop broken."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosserviceleftbroken
  - name: a suite restarts the service that it has left broken
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x10"}
      - {series: 'raftchaos_service_broken{job="j", instance="a", broken_service="shop"}', values: "1 1 stale"}
    alert_rule_test:
      - {eval_time: 1m, alertname: RaftchaosServiceLeftBroken, exp_alerts: []}
      - {eval_time: 2m, alertname: RaftchaosServiceLeftBroken, exp_alerts: []}
      - {eval_time: 3m, alertname: RaftchaosServiceLeftBroken, exp_alerts: []}
  - name: a suite is overdue in a cluster without a leader, and is then skipped
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "0x5 1x10"}
      - {series: 'raftchaos_suite_overdue{job="j", instance="a", suite="weekly", cause="notStarted"}', values: "1x5 stale"}
      - {series: 'raftchaos_suite_overdue{job="j", instance="a", suite="weekly", cause="skipped"}', values: "_x6 1x4 stale"}
    alert_rule_test:
      - {eval_time: 13m, alertname: RaftchaosSuiteOverdue, exp_alerts: []}
      - eval_time: 4m
        alertname: RaftchaosSuiteOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: j, suite: weekly}
            exp_annotations:
              summary: "The suite weekly is overdue."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuiteoverdue
      - eval_time: 7m
        alertname: RaftchaosSuiteOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: j, suite: weekly}
            exp_annotations:
              summary: "The suite weekly is overdue."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuiteoverdue
  - name: a suite seems overdue only to a voter that is cut off
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x10"}
      - {series: 'raftchaos_is_leader{job="j", instance="b"}', values: "0x10"}
      - {series: 'raftchaos_suite_overdue{job="j", instance="b", suite="weekly", cause="notStarted"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosSuiteOverdue, exp_alerts: []}
  - name: a run tests nothing, and another tests something a minute later
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x5"}
      - {series: 'raftchaos_suite_tested_nothing{job="j", instance="a", suite="weekly"}', values: "1 stale"}
    alert_rule_test:
      - {eval_time: 3m, alertname: RaftchaosSuiteTestedNothing, exp_alerts: []}

  - name: a run tests nothing, and the next one tests something
    interval: 1m
    input_series:
      - {series: 'raftchaos_is_leader{job="j", instance="a"}', values: "1x10"}
      - {series: 'raftchaos_suite_tested_nothing{job="j", instance="a", suite="weekly"}', values: "1x5 stale"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosSuiteTestedNothing, exp_alerts: []}
      - eval_time: 4m
        alertname: RaftchaosSuiteTestedNothing
        exp_alerts:
          - exp_labels: {severity: warning, job: j, suite: weekly}
            exp_annotations:
              summary: "The latest run of the suite weekly has tested nothing."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuitetestednothing

  - name: a schedule is skipped through an election, and then runs
    interval: 1m
    input_series:
      - {series: 'raftchaos_schedule_skipping{job="j", instance="a", schedule="nightly"}', values: "1x6 stale"}
      - {series: 'raftchaos_schedule_skipping{job="j", instance="b", schedule="nightly"}', values: "_x9 1x8 stale"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosScheduleSkipped, exp_alerts: []}
      - eval_time: 12m
        alertname: RaftchaosScheduleSkipped
        exp_alerts:
          - exp_labels: {severity: warning, job: j, schedule: nightly}
            exp_annotations:
              summary: "The schedule nightly keeps skipping its runs."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosscheduleskipped
      - {eval_time: 25m, alertname: RaftchaosScheduleSkipped, exp_alerts: []}
  - name: a schedule runs whenever it is due
    interval: 1m
    input_series:
      - {series: 'raftchaos_schedule_skipping{job="j", instance="a", schedule="nightly"}', values: "0x25"}
    alert_rule_test:
      - {eval_time: 20m, alertname: RaftchaosScheduleSkipped, exp_alerts: []}

  - name: a receiver of notifications does not answer
    interval: 1m
    input_series:
      - {series: 'raftchaos_notifications_pending{job="j", instance="a"}', values: "0 2x20"}
      - {series: 'raftchaos_notifications_pending{job="j", instance="b"}', values: "0 1x20"}
    alert_rule_test:
      - {eval_time: 8m, alertname: RaftchaosNotificationsPending, exp_alerts: []}
      - eval_time: 15m
        alertname: RaftchaosNotificationsPending
        exp_alerts:
          - exp_labels: {severity: warning, job: j}
            exp_annotations:
              summary: "2 notifications of j have not reached their receivers for ten minutes."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnotificationspending
  - name: notifications come and are delivered
    interval: 1m
    input_series:
      - {series: 'raftchaos_notifications_pending{job="j", instance="a"}', values: "0 3x6 0 2x6 0x6"}
    alert_rule_test:
      - {eval_time: 15m, alertname: RaftchaosNotificationsPending, exp_alerts: []}
  - name: the operator fails for minutes
    interval: 1m
    input_series:
      - {series: 'raftchaos_operator_leader{job="o", instance="a"}', values: "1x15"}
      - {series: 'raftchaos_operator_reconciliation_errors_total{job="o", instance="a", error_type="kubernetes"}', values: "0 0+20x14"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftchaosOperatorIdle, exp_alerts: []}
      - eval_time: 12m
        alertname: RaftchaosOperatorIdle
        exp_alerts:
          - exp_labels: {severity: warning, job: o}
            exp_annotations:
              summary: "Experiments that are applied to Kubernetes may wait: o has not succeeded for minutes."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosoperatoridle
  - name: a refused suite is corrected within three minutes
    interval: 1m
    input_series:
      - {series: 'raftchaos_operator_refused_suites{job="o", instance="a"}', values: "1x2 0x4"}
    alert_rule_test:
      - {eval_time: 6m, alertname: RaftchaosSuiteRefused, exp_alerts: []}

  - name: the author of a suite loses a right
    interval: 1m
    input_series:
      - {series: 'raftchaos_operator_refused_suites{job="o", instance="a"}', values: "0 1x14 0x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftchaosSuiteRefused, exp_alerts: []}
      - eval_time: 12m
        alertname: RaftchaosSuiteRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: o}
            exp_annotations:
              summary: "A ChaosSuite does not run, because o has refused it."
              runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuiterefused
      - {eval_time: 18m, alertname: RaftchaosSuiteRefused, exp_alerts: []}
  - name: another operator takes over, and one try fails
    interval: 1m
    input_series:
      - {series: 'raftchaos_operator_leader{job="o", instance="a"}', values: "1x5 0x10"}
      - {series: 'raftchaos_operator_leader{job="o", instance="b"}', values: "0x6 1x9"}
      - {series: 'raftchaos_operator_reconciliation_errors_total{job="o", instance="a", error_type="kubernetes"}', values: "0x5 1x10"}
    alert_rule_test:
      - {eval_time: 12m, alertname: RaftchaosOperatorIdle, exp_alerts: []}
