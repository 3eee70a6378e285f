"""The building blocks that the other packages share.

- `errors` has the exceptions, and `hints` tells users what to do about them.
- `limits` has the shared limits and timeouts, and `text` bounds the length of texts.
- `schema` declares and validates documents, and `records` encodes what is stored or sent between processes.
- `system` gives access to the operating system, and `subprocesses` starts and confines child processes.
- `network` has addresses and HTTP clients, and `http_server` the server behind the HTTP ports.
- `identity` has certificates, tokens and roles, and `concealment` hides secret values.
- `zstandard` decompresses untrusted data in that format.
- `verdict` has the verdicts of experiments and scans.
- `counters` has histograms and rolling counters.
- `events`, `runs` and `node_selection` define a cluster's events, a run's ID and status, and the rule for its nodes.
"""
