"""The HTTP server infrastructure that raftchaos uses for all of its listening ports, built on aiohttp.

A peer must regularly renew its lease. It does so on the same event loop that serves its API. To keep renewals on time,
clients must not be able to exhaust the peer's connections, memory or CPU time.

Unauthenticated clients get the fewest resources and are the first to lose them. Among callers, resources are shared
fairly, so a caller that sends too many requests delays only itself.

Modules:

- `server` listens on a port, limits its connections, and chooses which to close when it is full.
- `bodies` reads request bodies within limits on size and time.
- `fair_queue` shares CPU time, and the capacity for expensive requests, among callers.
- `problems` turns exceptions into problem+json responses (RFC 9457).

The routes and their authorization are in `raftchaos.api`.
"""
