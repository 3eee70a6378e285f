"""The composition root: builds a peer from its components, and runs it.

A peer consists of a *main process* and its children: the proxy process, the *reaper* (a watchdog that reverts faults),
the *analyst* (which records metrics and detects anomalies), and the processes that run *probes* (repeated checks of a
service), generate *loads* (requests at a constant rate), and validate documents. This package is the main process. The
logic that acts on the replicated state is in `raftchaos.agent`.

- Life cycle: `start` locks the data directory and starts the reaper, `main` runs the event loop and handles signals,
  `membership` founds, joins or reopens a cluster, `wiring` connects all components, and `shutdown` detects when the
  peer must stop. `join_hint` prints the startup message, and `recovery` restores a lost cluster from a backup or a
  stopped peer.
- Faults: `data_plane` builds the proxies, the fault executor and the reaper. `drift_check` compares the faults found on
  the machine with those on record. In Kubernetes, `pod_lookup` chooses target pods and `orphan_cleanup` reverts faults
  of lost nodes.
- Monitoring: `probe_manager` connects probes, loads and hooks, `analytics_feed` feeds the analyst, `health` scores the
  node, `readiness` says whether the node is degraded, and `processes` measures the resource usage of the child
  processes. `report_store` keeps data for reports, and `reporting` runs the audit trail and the notifiers.
- API: `api_backend` and `toxiproxy_backend` serve the HTTP API and the toxiproxy-compatible API, `fanout` queries other
  peers, and `validator_process` parses untrusted documents in a sandbox.
- `security` manages certificates and tokens.
"""

from raftchaos.peer.start import run_peer

__all__ = ["run_peer"]
