"""The proxies' side of an exploration: the components of the `explore` fault.

An *exploration* is the automatic search for sets of faults that break a service. A *trial* is one request with a chosen
set of faults, and a *candidate* is one kind of fault at one proxy. A *trial token* is a header value that names the
candidates of a trial.

The leader of the raftchaos cluster sends each node a batch of trial tokens, the *assignment*. The proxy in front of the
service is the *entry*; it attaches each token to one request. The service and its dependencies propagate the header to
their own requests. Each proxy behind the entry then injects the candidate that the token names for that proxy. A
request without a token gets no fault, unless a *global fault* (one that affects all traffic) is active.

- `ingress` is the entry: it selects requests, attaches tokens and records the outcomes.
- `classifier` classifies a response as successful, failed or suspicious.
- `baggage` writes, reads and removes the token in the header.
- `injector` applies the faults that a token names.
- `candidates` builds those faults from the ordinary proxy faults.

No module here performs I/O. See "The search for weak spots" in `raftchaos/proxy/DESIGN.md`.
"""
