"""Judges a service by its own answers, processes and traffic, as the `service` probe records them each second.

- `judge` has the one pure function that gives the judgment. Start reading there.
- `records` defines its inputs, and the results of the three parts.
- `baseline` decides how long the service is watched before the first fault.
- `recovery` decides whether it is well after a fault, and `exposure` what has happened under the faults.
- `answers`, `processes` and `work` each hold the rules for one kind of evidence.
- `content` and `leaks` ask whether the sizes of the responses, and what the service holds, are back to normal.
- `suspicions` clears a service whose clients account for missing traffic.
- `unread_clients` says when clients that cannot be read allow a pass, and `checks` what the other probes add.
- `suspects` names the likeliest reason for a failure, which decides the advice.
- `dependency_failure` tells whether the harm that lasts comes from the other end of the link.
- `pod_causes` adds what Kubernetes has recorded, such as a kill by the liveness probe.
- `tallies` gives the requests of each second, as the judge counts them, to the timeline of a report.
- `series` collects the records of a task, and `findings` passes their judgments to the evaluator.
- `replaced_pods` takes the place of `series` in an eviction or a rollout, which `lost_requests` judges.
- `check_reach` tells which checks arrive at the service, and so can support such a pass.
- `marks` relates them to what earlier tasks have left broken, and `after_restart` asks if a restart has cured that.
"""
