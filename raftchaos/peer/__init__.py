"""The composition root: builds a peer from its components, and runs it.

The cluster's replicated state records each peer as a node. A peer consists of a *main process*, which this package
implements, and these child processes:

- The proxy process, which runs the proxies.
- The *reaper*, a watchdog that reverts faults.
- The *analyst*, which records metrics and detects anomalies. It runs only while it has work.
- Processes that run *probes* (repeated checks of a service), generate *loads* (requests at a constant rate), and
  validate documents.

Its folders and modules:

- `lifecycle` starts and stops the peer, with the settings in `config`.
- `wiring` connects all components, and `data_plane` builds the proxies, the fault executor and the reaper.
- `agent` carries out what the replicated state prescribes.
- `api` serves the HTTP API, `console` the web console, and `toxiproxy` the toxiproxy-compatible API.
- `observation` connects probes, loads and the analyst, and keeps the data for reports.
- `objectives` fetches the readings of objectives from Prometheus.
- `discovery` watches the node's services on request, and `service_lookup` finds the nodes that run those of a task.
- `service_catalog` collects them at the leader while a fault names a dependency, which `dependency_lookup` finds there.
- `cell_recorder` adds the results of finished tasks to the dependency matrix.
- `health` checks the peer itself.
- `kubernetes` looks up pods, authorizes requests, and cleans up after lost nodes.
- `security` manages certificates and tokens, and `validator_process` parses untrusted documents in a sandbox.
- `system_service` sets up the peer that systemd runs, and takes it out of its cluster again.
- `local_peer` runs whole peers as child processes, and `temporary_peer` lets commands and tests share one.
"""
