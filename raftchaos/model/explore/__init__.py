"""The data model of an *exploration*, the automatic search for weak spots that `spec.explore` describes.

A *candidate* is one kind of fault at one proxy, and a *fault set* combines candidates of different proxies. A *weak
spot* is a minimal fault set that breaks the service.

The *entry* is the proxy in front of the service. It selects the requests that take part, which are called
*participants*. It adds a header to each participant, and that header tells the other proxies which faults to apply. A
*global fault* cannot be limited to single requests, and affects all of them while it is active.

The search algorithm itself is in `raftchaos.core.explore`.

- `spec` declares the `explore` section of an experiment document.
- `validation` checks that section, and translates it into steps and a steady state (the health checks).
- `findings` defines the resolved configuration and the results, as the replicated log stores them.
- `candidate_faults` translates a candidate into an equivalent fault for each protocol (HTTP/1.1 and gRPC).
"""
