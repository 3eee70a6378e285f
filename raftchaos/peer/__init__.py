"""The composition root: builds a peer from its components, and runs it.

The cluster's replicated state records each peer as a node. A peer consists of a *main process*, which this package
implements, and these child processes:

- The proxy process, which runs the proxies.
- The *reaper*, a watchdog that reverts faults.
- The *analyst*, which records metrics and detects anomalies.
- Processes that run *probes* (repeated checks of a service), generate *loads* (requests at a constant rate), and
  validate documents.

The logic that acts on the replicated state is in `raftchaos.peer.agent`. This package has the following modules:

- Life cycle: `start` locks the data directory and starts the reaper. `main` runs the event loop and handles signals.
  `membership` founds or joins a cluster, or reopens the peer's Raft data. `wiring` connects all components, and
  `shutdown` detects when the peer must stop. `join_hint` builds the startup message. `recovery` restores a lost cluster
  from a backup or from the data of a stopped peer. `address_book` stores how to reach the other members.
  `owned_tasks` cancels the tasks of a test process that has ended.
- Faults: `data_plane` builds the proxies, the fault executor and the reaper. `drift_check` compares the faults found on
  the machine with those that the peer has recorded. In Kubernetes, `pod_lookup` chooses target pods, and
  `orphan_cleanup` reverts the faults that lost peers have left behind.
- Monitoring: `probe_manager` sets up probes, loads and the hooks of experiments. `analytics_feed` sends data to the
  analyst. `health` computes the peer's health score, and `readiness` says whether the peer is degraded. `processes`
  measures the resource usage of the child processes, and `host_load` the overload of the machine. `report_store` keeps
  data for reports, and `reporting` writes the audit trail and sends notifications.
- API: `api_backend` and `toxiproxy_backend` serve the HTTP API and the toxiproxy-compatible API, `fanout` queries other
  peers, and `validator_process` parses untrusted documents in a sandbox.
- `security` manages certificates and tokens.
"""
