"""The request handlers of the API, grouped by subject.

A handler is a coroutine function that takes a `Context` and a request, and returns a response or raises a
`RaftchaosError`. `raftchaos.api.routes` assigns each handler a path and a required role, so callers are authorized
before the handler runs. The first paragraph of a handler's docstring is published in the OpenAPI document and in
`docs/reference/api.md`, and is therefore written for users of the API.

- `queries` reads the status, nodes, tasks, proxies, faults, audit trail, metrics and health.
- `mutations` submits and controls tasks, changes the membership and the proxies, and handles emergency stops.
- `autopilot` shows and changes the autopilot's settings, and lets a peer rejoin.
- `objectives` lists, saves and removes objectives.
- `discovery` finds the services of the nodes and their dependencies, and `suite_plans` plans suites for them.
- `schedules` manages schedules and freezes (periods in which no task is accepted).
- `suites` manages suites and their runs, and `suite_reports` renders the report of a run.
- `access` manages tokens, client certificates and certificate authorities.
- `analytics` passes queries to the analyst, the child process that records and analyzes metrics.
- `reports` builds the report of a task from the records of all nodes.
- `documents` validates the text of an experiment, and `scenarios` lists the built-in experiments.
- `backups` exports the replicated state.
- `console` serves the static files of the web console.
"""
