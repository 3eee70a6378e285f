# Each alert has a section in docs/guides/runbooks.md that says what to look at and what to do.
groups:
  - name: raftchaos-alerts
    rules:
      - alert: RaftchaosNoLeader
        # A leader that is not scraped leads all the same: the others are ready only while they see one.
        expr: sum by (job) (raftchaos_is_leader) == 0 and max by (job) (raftchaos_ready) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No peer of {{ $labels.job }} leads: nothing is planned and nothing new starts."
          description: "Active faults end with their leases. The peers that are scraped see no leader for 15 seconds."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnoleader
      - alert: RaftchaosFrequentElections
        # A rolling restart changes the leader at most once for each voter.
        expr: max by (job) (round(increase(raftchaos_leader_changes_total[10m]))) > max by (job) (raftchaos_raft_voters) + 1
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} has changed {{ $value }} times in 10 minutes."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosfrequentelections
      # Jobs are recognised by their names, which begin with raftchaos: a target that is not scraped has no other labels.
      - alert: RaftchaosNotScraped
        expr: max by (job) (up{job=~"raftchaos.*"}) == 0 or absent(up{job=~"raftchaos.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No peer of {{ or $labels.job \"raftchaos\" }} can be scraped: no other alert can fire."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnotscraped
      - alert: RaftchaosPeerNotScraped
        expr: min by (job, instance) (up{job=~"raftchaos.*"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot be scraped: nothing is known of the faults there."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaospeernotscraped
      - alert: RaftchaosQuorumAtRisk
        # What the peer that reaches most voters says: one that is cut off reaches itself alone.
        expr: max by (job) (raftchaos_raft_quorum_margin) <= 0 and max by (job) (raftchaos_raft_voters) > 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot lose one more voter (margin {{ $value }})."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosquorumatrisk
      - alert: RaftchaosNodeFailed
        expr: max by (job, node) (raftchaos_node_status{status="failed"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} does not respond."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnodefailed
      - alert: RaftchaosDiskFull
        expr: raftchaos_raft_disk_full == 1
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: its proxies relay, but it does not vote or run faults."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosdiskfull
      - alert: RaftchaosStateDiffers
        # If a voter is too slow for one comparison, the others may lack a majority, and are all named until the next.
        expr: raftchaos_raft_state_differs == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The replicated state of {{ $labels.instance }} differs from that of other peers of {{ $labels.job }}."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosstatediffers
      - alert: RaftchaosRevertFailed
        expr: sum by (job, instance, fault) (increase(raftchaos_revert_failures_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not revert {{ $labels.fault }} and tries again."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosrevertfailed
      - alert: RaftchaosRevertUnconfirmed
        expr: max by (job, status) (raftchaos_unconfirmed_reverts{status=~"revertFailed|nodeLost"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The faults of {{ $value }} ended runs of {{ $labels.job }} may still be active ({{ $labels.status }})."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosrevertunconfirmed
      - alert: RaftchaosFaultPastItsLease
        expr: sum by (job, instance) (raftchaos_orphaned_faults) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} faults are active at {{ $labels.instance }} without a live lease."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosfaultpastitslease
      - alert: RaftchaosAnomalyRate
        expr: sum by (job) (increase(raftchaos_anomalies_total{expected="false", severity=~"medium|high"}[15m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} anomalies in 15 minutes at {{ $labels.job }} that no fault explains."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosanomalyrate
      - alert: RaftchaosHealthLow
        # Only where requests came: the score of a host alone says nothing about the service.
        expr: >-
          min by (job, instance) (raftchaos_health_score{component="total"}) < 60
          and min by (job, instance) (raftchaos_health_score{component="availability"}) >= 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The traffic of {{ $labels.instance }} has a health of {{ $value | humanize }} of 100."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoshealthlow
      - alert: RaftchaosForecastBreach
        # A firing alert lasts for up to 15 minutes while its peer exports no forecasts, as during a restart.
        expr: |-
          max by (job, instance, metric, proxy, series) (
            raftchaos_limit_warning{objective=""} > 0
            or (
              ALERTS{alertname="RaftchaosForecastBreach", alertstate="firing"}
              and on (job, instance, series) last_over_time(raftchaos_limit_warning{objective=""}[15m])
              unless on (job, instance) raftchaos_limit_warning{objective=""}
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.series }} at {{ $labels.instance }} is beyond its limit, or is forecast to cross it."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosforecastbreach
      - alert: RaftchaosObjectiveLimit
        # The alert does not name the peer. It lasts for up to 15 minutes while no peer exports its series, as during a
        # takeover, unless the peers that are ready no longer list its objective.
        expr: |-
          max by (job, objective, series) (
            raftchaos_limit_warning{objective!=""} > 0
            or (
              ALERTS{alertname="RaftchaosObjectiveLimit", alertstate="firing"}
              and on (job, series) last_over_time(raftchaos_limit_warning{objective!=""}[15m])
              unless on (job, series) raftchaos_limit_warning
              unless on (job, objective) (
                last_over_time(raftchaos_objective_series[15m])
                and on (job) raftchaos_ready == 1
                unless on (job, objective) raftchaos_objective_series
              )
            )
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.series }} is beyond its limit, or is forecast to cross it."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectivelimit
      - alert: RaftchaosObjectiveAnomaly
        # Only for the objectives that ask for it. The window bridges a takeover.
        expr: max by (job, objective, series) (max_over_time(raftchaos_anomaly_severity{alert="true"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.series }} has an anomaly that no fault explains."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectiveanomaly
      - alert: RaftchaosObjectiveUnknown
        # Every peer lists all objectives, so this also covers one whose own peer is not scraped.
        expr: >-
          max by (job, objective) (raftchaos_objective_series)
          unless on (job, objective) raftchaos_objective_status{status=~"ok|faultActive|tooFewReadings"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The objective {{ $labels.objective }} is unknown: it may cross its limit without an alert."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosobjectiveunknown
      - alert: RaftchaosForecastBlind
        # One alert covers all series of an objective, or of a peer's proxies, since a suite blinds many at once.
        expr: max by (job, instance, objective) (raftchaos_forecast_blind_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "Faults have kept {{ or $labels.objective $labels.instance }} from being forecast for over 30 minutes."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosforecastblind
      - alert: RaftchaosCellBeganToFail
        # Only the leader exports cells, so the window bridges an election. The alert ends after eight days, which
        # covers the next weekly run, because a cell that is never run again would keep it firing forever.
        expr: >-
          time() - max by (job, experiment, caller, dependency, event, target_environment)
          (max_over_time(raftchaos_cell_failing_since_timestamp_seconds[5m])) < 8 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.caller }} has begun to fail the experiment {{ $labels.experiment }}."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoscellbegantofail
      - alert: RaftchaosCellWeaker
        expr: >-
          time() - max by (job, experiment, caller, dependency, event, target_environment)
          (max_over_time(raftchaos_cell_weaker_since_timestamp_seconds[5m])) < 8 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.caller }} has become weaker in the experiment {{ $labels.experiment }}."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaoscellweaker
      - alert: RaftchaosServiceLeftBroken
        # This alert and the next two take the leader's word, since a voter that is cut off has an old state. Without
        # a leader they take any voter's. `for` gives a suite the time to restart the service.
        expr: >-
          max by (job, broken_service, target_environment) (
          (raftchaos_service_broken and on (job, instance) raftchaos_is_leader == 1)
          or (raftchaos_service_broken unless on (job) raftchaos_is_leader == 1)) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An experiment has left {{ $labels.broken_service }} broken."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosserviceleftbroken
      - alert: RaftchaosSuiteOverdue
        expr: >-
          max by (job, suite) (
          (raftchaos_suite_overdue and on (job, instance) raftchaos_is_leader == 1)
          or (raftchaos_suite_overdue unless on (job) raftchaos_is_leader == 1)) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The suite {{ $labels.suite }} is overdue."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuiteoverdue
      - alert: RaftchaosSuiteTestedNothing
        expr: >-
          max by (job, suite) (
          (raftchaos_suite_tested_nothing and on (job, instance) raftchaos_is_leader == 1)
          or (raftchaos_suite_tested_nothing unless on (job) raftchaos_is_leader == 1)) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The latest run of the suite {{ $labels.suite }} has tested nothing."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuitetestednothing
      - alert: RaftchaosScheduleSkipped
        # Only the leader exports schedules, so the window bridges an election. `for` outlasts it, which ignores the
        # moment between the end of a long task and the next run.
        expr: max by (job, schedule) (max_over_time(raftchaos_schedule_skipping[5m])) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} keeps skipping its runs."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosscheduleskipped
      - alert: RaftchaosAnalystStuck
        # The peer replaces an analyst as soon as it is stuck, so one that hangs again and again shows only in its restarts.
        expr: >-
          max by (job, instance) (raftchaos_analyst_stuck) == 1
          or max by (job, instance) (increase(raftchaos_process_restarts_total{component="analyst"}[30m])) > 2.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The analyst of {{ $labels.instance }} makes no progress: its warnings are unknown."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosanalyststuck
      - alert: RaftchaosOperatorIdle
        # None of several operators acts, or the one that does fails again and again.
        expr: >-
          max by (job) (raftchaos_operator_leader) == 0
          or sum by (job) (rate(raftchaos_operator_reconciliation_errors_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Experiments that are applied to Kubernetes may wait: {{ $labels.job }} has not succeeded for minutes."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosoperatoridle
      - alert: RaftchaosSuiteRefused
        # The peers no longer have such a suite, so they cannot find it overdue.
        expr: max by (job) (raftchaos_operator_refused_suites) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A ChaosSuite does not run, because {{ $labels.job }} has refused it."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaossuiterefused
      - alert: RaftchaosNotificationsPending
        expr: max by (job) (raftchaos_notifications_pending) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} notifications of {{ $labels.job }} have not reached their receivers for ten minutes."
          runbook_url: https://raftchaos.example/docs/guides/runbooks.md#raftchaosnotificationspending
