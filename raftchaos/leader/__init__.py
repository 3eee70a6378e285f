"""What the Raft leader does for the whole cluster: it decides what happens next, and who is a member.

Every peer runs these components, and they act while it leads. The election itself is in `raftchaos.raft.protocol`.

- `loop` grants leases, marks silent nodes as failed, and proposes the planner's commands. Start reading here.
- `planning` decides what each task does next, and `term_planner` runs that in threads.
- `members` admits and removes members, and replaces voters.
- `scheduler` starts the tasks of schedules, unless `schedule_warnings` holds them back.
- `suite_runner` starts the tasks of suite runs. `raftchaos.suites.runs` has its rules.
- `target_lookup` completes an experiment of a schedule or a suite just before it starts.
- `pod_replacements` finds new Kubernetes pods for tasks that are in progress.
- `cell_recorder` stores the cell of each finished task, as `raftchaos.suites.judging` judges it.
- `problem_announcer` proposes a notice for each overdue suite, broken service or other problem.
- `reporting` delivers the notifications, and writes each peer's audit trail.
"""
