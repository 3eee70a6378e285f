"""Evaluation: what the service did under the faults, and the verdict that follows from it.

Nodes run probes, and send their samples to the leader. The leader assigns the samples to *fault windows*, the periods
in which each step's faults were active. It then checks the samples against the probe's expectations.

A breach must be statistically significant. A pass requires that the service was observed for long enough. Any other
result is inconclusive. A breach is also inconclusive if a confounder could explain it.

Nothing here reads a clock or performs I/O. Results are explained by data objects from `raftchaos.experiments.reasons`,
not by strings.

The main modules, in the order in which data flows:

- `samples` and `traffic`: what the nodes send, and how requests are counted per second.
- `baseline`: the responses, statuses and calls to dependencies before the first fault.
- `windows` and `probe_series`: the fault windows, and the assignment of samples to them.
- `metric_series`, `metric_history` and `metric_resolution`: the same for a query of metrics, which describes the past.
- `alert_series`: the wait for alerts that fire after a fault has ended.
- `window_stats`: the observed time, errors, outages and error bursts in one window.
- `expectations`: the rules for a breach, a pass and the current health, using the tests in `sequential_test`.
- `recovery`: whether the service recovered after the faults, and `redirects`: after a redirect began or ended.
- `until_recovered`: whether it recovered under a fault that it can get away from, such as a failover.
- `jobs`: whether an audit's jobs finish. `audit_reads` keeps its reads from counting against the service.
- `service`: the judgment of a `service` probe, which has rules of its own instead of expectations.
- `causes`: explanations for a breach other than the faults.
- `task_monitor`: holds the samples of one task, and shows them by fault window.
- `evaluator`: combines all of these for the planner, which decides what a task does next. Start reading here.
- `verdict`: the final verdict. It uses `fault_coverage` to check that the faults were strong enough and missed
  nothing, and `exposure` to summarize them.
- `reach`: whether the faults on dependencies reached the judged requests.

`assertions` evaluates a task's assertions, with the help of `retry_analysis` and `write_audit`. `bisection` finds the
strength at which a fault breaks a service. `active_intervals` and `response_times` compute when faults were active and
how fast the service responded.
"""
