"""The HTTP API that every peer serves.

The API accepts JSON requests, returns errors with hints on how to fix them, and streams events.

Any peer accepts any request. A write is forwarded to the Raft leader. A read is served from the local copy of the
replicated state. The response carries an *envelope*, which gives the Raft index of that copy and says whether the copy
may be stale.

A *route* binds a method and a path to a *handler* and to the *role* that a caller needs. The server and the OpenAPI
document are both built from the same table of routes. A *view* is the form in which the API returns a piece of state;
the types of views are defined in `raftchaos.client.messages`, `raftchaos.verdicts.results` and
`raftchaos.analytics.results`.

- `server` listens on TCP and on a Unix socket, and `auth` authenticates and authorizes each request.
- `scope` finds the Kubernetes namespace to which a request is limited. `scoped_bodies` puts its documents there, and
  `namespaces` keeps its handler there.
- `token_replacement` revokes a renewed token once its successor is in use.
- `routes` is the table of routes, `route_spec` defines its entries, and `openapi` builds the OpenAPI document.
- `handlers` contains the handlers. `context` gives them access to the peer, and `requests` validates their input.
- `views` builds the responses. `fault_periods` finds the times at which a task's faults were active.
- `finished_reports` gives a report its cell. `moved_metrics` decides which Prometheus a report searches, and for whom.
- `events` streams the cluster's events as server-sent events.
- `forward` passes a request to another peer.
- `objective_anomalies` collects the anomalies of the other peers' objectives.
- `interface` declares what the API needs from its peer, and `raftchaos.peer.backend` provides it.
- `console` is the web console, and `toxiproxy` the toxiproxy-compatible API.
"""
