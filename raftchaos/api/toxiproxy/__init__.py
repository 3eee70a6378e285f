"""An implementation of toxiproxy's HTTP API, so that existing toxiproxy clients work with the proxies of raftchaos.

The routes, fields and error messages are the same as in toxiproxy. The API is served on a separate port, which
`--toxiproxy-listen` selects. It has no users or roles, only an optional bearer token, so its clients are not trusted
with decrypted traffic.

In this package, *toxic* has toxiproxy's meaning: a whole fault on a proxy. Each toxic is translated into an equivalent
raftchaos fault. A toxic's *stream* is the direction that it affects, and its *toxicity* is the probability that it
applies. A proxy is *disabled* by injecting faults that refuse new connections and close the open ones.

- `server` handles HTTP: routes, error responses, the token and the rejection of requests from browsers.
- `collection` implements the operations on proxies and toxics.
- `definitions` parses proxies, and `proxy_faults` keeps their toxics in step with the injected faults.
- `config_file` creates the proxies of a file for toxiproxy's option `-config`.
- `toxics` parses toxics and translates them into faults.
- `errors` defines toxiproxy's error messages and parses request bodies as toxiproxy does.
- `metrics` exports toxiproxy's byte counters.
- `interface` declares what this API needs from its peer, and `backend` provides it.
- `unmanaged` injects and reverts its faults, which belong to no experiment.
"""
