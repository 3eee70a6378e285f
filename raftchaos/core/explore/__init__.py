"""The search for weak spots: the minimal sets of faults that break a service.

The search injects faults into single requests of live traffic. A *trial* is one request with a chosen set of faults; a
*control* is a trial with none. The *entry* is the proxy in front of the service, and the requests that it selects for
trials are the *participants*. A set *touches* a request that carries it and reaches the proxies of all its faults. A
set *holds* when it is proven to be harmless. A *global fault* cannot be limited to single requests.

`engine` is the entry point: a deterministic state machine that exchanges the `messages` with the nodes. It uses:

- `trial_tracker` to join the reports about each trial;
- `scheduler` and `request_rates` to divide the participants among the endpoints;
- `endpoint` for the state of each endpoint: its `baseline`, `call_graph`, `breaker_detector` and `evidence`;
- `sampler` to choose the faults of a trial, with `fault_sets` and `rng`;
- `triage` and `outcome_history` to narrow a failure down to a suspected set;
- `confirmation` to prove that a suspected set is a weak spot;
- `global_faults` to schedule and test global faults;
- `summary` for the findings that users see, and `checkpoint` for the next leader.

`participants`, `retention` and `verdict` concern the task around the search. `sequential` replaces the engine for
services that propagate no header. `DESIGN.md` explains the statistics and the limits.
"""
