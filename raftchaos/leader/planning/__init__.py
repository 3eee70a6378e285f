"""Planning: decides where an experiment runs, and what each task does next.

Everything here is a pure function of the replicated state, the time, and the leader's evaluation of the services under
test. The planner keeps no state of its own, so a new leader continues where the old one stopped.

At submission:

- `objective_probes` completes the probes that name an objective.
- `dry_run` shows what a submission would do.

While a task runs:

- `planner` is the entry point, which returns the commands that the leader should propose.
- `modes` plans the next runs according to the task's coordination mode, such as parallel or sequential.
- `conditions` evaluates a step's `when` condition.
- `hooks` schedules the calls to external systems at a task's start and end.
- `redirects` begins the redirects before the baseline, and ends them after the verdict.
- `ending` proposes a task's verdict, with the summary that holds it. `service_health` adds what it has left broken.
- `after_error` ends a task whose evaluation has raised an exception.
- `planning_round` holds the inputs of one round.

The state machine checks each proposal with `raftchaos.cluster.admission`.
"""
