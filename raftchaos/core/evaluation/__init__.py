"""Evaluation: what the service did under the faults, and the verdict that follows from it.

Nodes run *probes*, which are repeated checks of the service, and send their results, the *samples*, to the leader. The
leader assigns the samples to *fault windows*, the periods in which each step's faults were active, and checks them
against the probe's *objectives* (SLOs). A *breach* (a violated objective) must be statistically significant, and a pass
needs enough observed time; anything in between is inconclusive. A breach is also inconclusive if a *confounder*, an
event other than the fault, could explain it. Nothing here reads a clock or performs I/O, and all results are typed
reasons from `raftchaos.model.reasons`.

The main path, in the order in which data flows:

- `samples` and `traffic`: what the nodes send, and how requests are counted per second.
- `windows` and `probe_series`: the fault windows, and the assignment of samples to them.
- `window_stats`: coverage, errors, outages and bursts in one window.
- `slo`: the rules for a breach, a pass and the current health, using the tests in `sequential_test`.
- `recovery`, `periodicity` and `confounders`: the time after the faults, and other explanations for a breach.
- `evaluator`: combines all of these for the planner, which decides what a task does next. Start reading here.
- `verdict`: the final verdict, with `fault_coverage` (whether the faults had enough effect) and `exposure` (a summary).

`assertions` evaluates a task's assertions, with the help of `retry_analysis` and `write_audit`. `bisection` finds the
strength at which a fault breaks a service. `paired_test` is the test that confirms weak spots during exploration.
"""
