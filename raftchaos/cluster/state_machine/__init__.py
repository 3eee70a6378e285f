"""The replicated state machine: its commands, their handlers, and the formats in which the state is stored.

Raft delivers committed log *entries* in the same order to every node of the cluster. Each entry carries a command.
Applying the command yields a new immutable *state*, a *result* for the node that proposed it, and *events* that
describe the change. The command handlers are in `apply`. They compute no verdict and store no sentence of their own.
The leader proposes both.

- `machine` is the entry point that Raft calls.
- `commands` defines the commands.
- `version_gate` holds back a new kind of command until every node runs a release that supports it.
- `invariants` lists the conditions that every state must satisfy.
- `snapshot` and `backup` encode the state.
- `truncation` limits the size of stored reasons.
- `unconfirmed_faults` says which faults may still be active.

Two modules hold data that is not replicated: `events` buffers recent events, and `audit` builds the audit trail.
"""
