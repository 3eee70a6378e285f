"""The interfaces and messages through which the components of a peer use one another.

The components (API, agent, telemetry, faults, proxy and consensus) never import one another. Each depends on a *port*,
in the sense of "ports and adapters": a `Protocol` or a plain data class that is defined here. `raftchaos.peer` connects
the ports to their implementations, and tests connect them to in-memory fakes.

- `components` has the ports for the replicated log, the *lease* (the time until which faults may stay active), the
  *data plane* (the process that runs the proxies) and the fault executor.
- `api_backend` has everything that the HTTP API needs from its peer.
- `scan` has the interfaces through which a scan injects faults and observes calls.
- `toxiproxy` has what the toxiproxy-compatible API needs.
- `proxy_spec` describes the proxies and faults that the main process sends to the data plane.
- `analyst_report` describes what the *analyst* (the process that detects anomalies) reports to the main process.
"""
