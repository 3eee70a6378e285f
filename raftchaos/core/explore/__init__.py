"""The search for weak spots: the minimal sets of faults that break a service.

The search injects faults into single requests of live traffic. A *trial* is one request with a chosen set of faults; a
*control* is a trial with none. The *entry* is the proxy in front of the service, and the requests that it selects for
trials are the *participants*. A set *touches* a request if the request carries the set and reaches the proxies of all
its faults. A set *holds* when it is proven to be harmless. A *global fault* cannot be limited to single requests.

Start reading at `engine`, a deterministic state machine that runs on the cluster's leader. It exchanges messages,
which `messages` defines, with the nodes that run the proxies. It uses:

- `trial_tracker` to combine the nodes' reports about each trial;
- `scheduler` and `request_rates` to divide the participants among the service's HTTP endpoints;
- `endpoint` for the state of each endpoint: its `baseline`, `call_graph`, `breaker_detector` and `evidence`;
- `sampler` to choose the faults of a trial, with `fault_sets` and `rng`;
- `triage` and `outcome_history` to narrow a failure down to a suspected set;
- `confirmation` to prove that a suspected set is a weak spot;
- `global_faults` to schedule and test global faults;
- `summary` to build the findings that users see;
- `checkpoint` to save the state from which a new leader resumes the search.

The engine does not use the remaining modules:

- `participants` decides which nodes take part in the search (despite its name, it does not select requests);
- `retention` limits how much of the findings is stored, and how often;
- `verdict` decides whether the search passed or failed;

`DESIGN.md` explains the statistical methods and the limitations of the search.
"""
