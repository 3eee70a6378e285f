"""The replicated state machine: its commands, its state, and the formats in which both are stored.

Raft delivers committed log *entries* in the same order to every node of the cluster. Each entry carries a *command*.
Applying the command yields a new immutable *state*, a *result* for the node that proposed it, and *events* that
describe the change. The command handlers are in `apply`. They compute no verdict and store no sentence of their own.
The leader proposes both.

- `machine` is the entry point that Raft calls. `dedup` makes retried proposals harmless.
- `commands` defines the commands, and `results` defines their results.
- `version_gate` holds back a new kind of command until every node runs a release that supports it.
- `state` defines the state. `access` defines its tokens and CAs, and `notices` its undelivered notifications.
- `autopilot` defines the autopilot's settings, its latest changes, and the nodes that it has removed.
- `objectives` defines the stored objectives, and divides them among the nodes.
- `invariants` lists the conditions that every state must satisfy.
- `snapshot` and `backup` encode the state.
- `task_summary` defines the record of a finished task, and `truncation` limits the size of stored reasons.
- `unconfirmed_faults` says which faults may still be active.

Two modules hold data that is not replicated: `events` buffers recent events, and `audit` builds the audit trail.
"""
