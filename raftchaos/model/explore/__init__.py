"""The data model of an *exploration*, the automatic search for weak spots that `spec.explore` describes.

A *candidate* is one kind of fault at one proxy, and a *fault set* combines candidates of different proxies. A *weak
spot* is a minimal fault set that breaks the service. The *entry* is the proxy in front of the service. It selects the
requests that take part, the *participants*, and adds a header that tells the other proxies which faults to apply. A
*global fault* cannot be limited to single requests, and affects all of them while it is active. If the services
propagate no header at all, the exploration is *sequential*: it applies one fault set after another to all requests.

The search algorithm itself is in `raftchaos.core.explore`.

- `spec` declares the `explore` section of a document.
- `validation` checks that section, and translates it into steps and a steady state.
- `findings` defines the resolved configuration and the results, as the replicated log stores them.
- `sequential` builds the steps of a sequential exploration.
- `candidate_faults` translates a candidate into the faults that inject it for each protocol.
"""
