"""The replicated state machine: its commands, its state, and the formats in which both are stored.

Raft delivers committed *entries* in the same order to every peer. Each entry carries a *command*. Applying it yields a
new immutable *state*, a *result* for the proposer, and *events*. The handlers themselves are in `raftchaos.core.apply`.

- `machine` is the entry point that Raft drives. `dedup` makes retried proposals harmless.
- `commands` defines the commands, `results` their results, and `callers` who sent them.
- `version_gate` holds back commands that some node's release does not know.
- `state` defines the state, with `access` for tokens and CAs and `notices` for the outbox.
- `invariants` lists what holds in every state.
- `progress` derives from a task's runs how far it is, and `run_reasons` names why a run ended early.
- `log_clock` supplies timestamps that do not jump during a task.
- `snapshot` and `backup` encode the state.
- `task_summary` keeps a finished task within a fixed size, and `truncation` shortens its explanations.

Three modules hold data that is not replicated: `events` buffers recent events, `audit` builds the audit trail, and
`task_history` records what each node observed during a task.
"""
