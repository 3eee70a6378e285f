"""The proxies' side of an exploration: the components of the `explore` fault.

An *exploration* is the automatic search for sets of faults that break a service. A *trial* is one request with a chosen
set of faults, and a *candidate* is one kind of fault at one proxy. A *trial token* is a header value that names the
candidates of a trial.

The cluster's leader sends each node a batch of trial tokens, the *assignment*. The *entry*, the proxy in front of the
service, attaches each token to one request. The services propagate the header, and each proxy behind the entry injects
the candidate that the token names for that proxy. A request without a token gets no fault, unless a *global fault* (one
that affects all traffic) is active.

- `ingress` is the entry: it selects requests, attaches tokens and records the outcomes.
- `classifier` decides whether a response was served, failed or is suspicious.
- `baggage` writes, reads and removes the token in the header.
- `injector` applies the faults that a token names.
- `candidates` builds those faults from the ordinary proxy faults.

No module here performs I/O. See "The search for weak spots" in `raftchaos/proxy/DESIGN.md`.
"""
