"""The proxies' side of the search for weak spots: the components of the `explore` fault.

A *trial* is one request with a chosen set of faults, and a *candidate* is one kind of fault at one proxy. The leader
sends each node an *assignment* of trial tokens. The *entry*, the proxy in front of the service, attaches each token to
one request. The services propagate it in a header, and each proxy behind the entry injects the candidate that the token
names for it. A request without a token gets no fault, unless a *global fault* is active.

- `ingress` is the entry: it selects requests, attaches tokens and records the outcomes.
- `classifier` decides whether a response was served, failed or is suspicious.
- `baggage` writes, reads and removes the token in the header.
- `injector` applies the faults that a token names.
- `candidates` builds those faults from the ordinary proxy faults.

No module here performs I/O. See "The search for weak spots" in `raftchaos/proxy/DESIGN.md`.
"""
