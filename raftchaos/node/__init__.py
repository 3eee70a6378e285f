"""What every peer does on its own machine, as the replicated state prescribes.

- `agent` injects and reverts the faults of this node's runs, and renews its lease. Start reading here.
- `proxies` maintains the node's proxies.
- `observation` connects probes, loads and the analyst, and collects reports.
- `objectives` fetches the readings of objectives from Prometheus.
- `services` discovers the node's services, and finds those of other nodes.
- `submissions` checks and submits the experiments that this node receives, and `backups` copies its state.
- `health` checks the node itself.
- `joining` gets the node into its cluster, and `security` manages its certificates and tokens.
- `kubernetes` looks up pods, authorizes requests, and cleans up after lost nodes.

They share the settings in `config`, the `data_directory`, and a `context` with the node's identity and its access to
the cluster. `message_bus` carries messages to other nodes, and `fanout` queries their APIs. `log_clock` supplies
timestamps that do not jump, and `activity` and `wakeups` let background loops sleep.

Each component has a main coroutine named `run`, which ends only by cancellation or a fatal error. `raftchaos.peer`
starts them all in one `asyncio.TaskGroup`, so a failing component stops the peer. The reaper then reverts its faults.
"""
