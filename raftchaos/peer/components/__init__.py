"""Builds the components of a peer, in four groups. Each group uses only those before it.

- `core` has what all components share: the settings, the identity, and the access to the replicated state.
- `node` builds what acts on the peer's own machine.
- `leader` builds what decides for the whole cluster. Every peer has these, because it may come to lead.
- `api` builds the HTTP API.

Nothing runs yet: `raftchaos.peer.wiring` starts and stops the components.
"""
