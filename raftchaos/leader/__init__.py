"""What the Raft leader does for the whole cluster: it decides what happens next, and who is a member.

Every peer runs these components, and they act while it leads. The election itself is in `raftchaos.raft.protocol`.

- `loop` grants leases, marks silent nodes as failed, and proposes the planner's commands. Start reading here.
- `planning` decides what each task does next, and `term_planner` runs that in threads.
- `members` admits and removes members, and replaces voters.
- `scheduler` starts the tasks of schedules, unless `schedule_warnings` holds them back.
- `suite_runner` starts the tasks of suite runs. Both it and the scheduler complete an experiment with `target_lookup`.
- `pod_replacements` finds new Kubernetes pods for tasks that are in progress.
- `cell_recorder` adds the results of finished tasks to the dependency table.
- `reporting` delivers the notifications, and writes each peer's audit trail.
"""
