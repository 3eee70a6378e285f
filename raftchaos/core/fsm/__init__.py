"""The replicated state machine: its commands, its state, and the formats in which both are stored.

Raft delivers committed log *entries* in the same order to every peer. Each entry carries a *command*. Applying the
command yields a new immutable *state*, a *result* for the proposer, and *events*. The command handlers are in
`raftchaos.core.apply`. A *task* is an accepted experiment, and a *run* is one of its steps on one node.

- `machine` is the entry point that Raft drives. `dedup` makes retried proposals harmless.
- `commands` defines the commands, `results` defines their results, and `callers` identifies who sent them.
- `version_gate` holds back a new command until every node runs a release that knows it.
- `state` defines the state, with `access` for tokens and CAs and `notices` for undelivered notifications.
- `invariants` lists what holds in every state.
- `progress` derives a task's progress from its runs, and `run_reasons` lists the reasons why a run can end early.
- `log_clock` supplies timestamps that do not jump during a task.
- `snapshot` and `backup` encode the state.
- `task_summary` keeps a finished task within a fixed size, and `truncation` shortens its explanations.

Three modules hold data that is not replicated: `events` buffers recent events, `audit` builds the audit trail, and
`task_history` records what each node observed during a task.
"""
