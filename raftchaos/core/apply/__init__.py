"""The command handlers: how each command changes the replicated state.

A *handler* takes a transaction and a command. It validates the command, records changes and events in the transaction,
and returns a result. Handlers run on every replica, so they must be deterministic, and they return a refusal instead of
raising.

- `dispatch` is the entry point, which maps each command to its handler.
- `transaction` collects the changes of one command, copying the state on write.
- `transitions` lists the allowed status changes of *tasks* (accepted experiments) and of their *runs* (one step of a
  task on one node).
- `nodes`, `tasks`, `runs`, `schedules`, `halts`, `access` and `explore` contain the handlers.
- `outbox` turns important events into notifications for external receivers, and keeps them until they are delivered.
- `restore` turns a backup into the initial state of a new cluster.

To add a command, define it in `raftchaos.core.fsm.commands`, write its handler, and register it in `HANDLERS`.
"""
