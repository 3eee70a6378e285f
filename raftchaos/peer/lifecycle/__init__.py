"""The stop and the reload of a running peer.

- `shutdown` detects when the peer must stop, and `stop_signals` keeps a signal from being lost.
- `reload` starts the main process anew while the proxies keep relaying. `reload_check` first checks the new settings.
- `join_hint` builds the message that a peer prints once it has started.
"""
