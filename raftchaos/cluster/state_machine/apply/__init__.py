"""The command handlers: how each command changes the replicated state.

A *handler* takes a transaction and a command. It validates the command, records changes and events in the transaction,
and returns a result. Handlers run on every replica, so they must be deterministic. To reject a command, a handler
returns a refusal instead of raising an exception.

- `dispatch` is the entry point, which maps each command to its handler.
- `transaction` collects the changes of one command in a copy-on-write view of the state.
- `transitions` lists the allowed status changes of tasks and runs.
- `nodes`, `autopilot`, `tasks`, `runs`, `redirects`, `schedules`, `objectives`, `cells`, `damage`, `halts`,
  `host_settings` and `access` contain the handlers.
- `suspensions` stops the work of revoked tokens.
- `open_warnings` records the warnings that the nodes report, and announces their changes.
- `outbox` turns important events into notifications for external receivers, and keeps each notification until it is
  delivered.

To add a command, define it in `raftchaos.cluster.state_machine.commands`, write its handler, and register the handler
in `dispatch.HANDLERS`.
"""
