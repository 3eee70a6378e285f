"""The control channel between the main process and the proxy process.

The main process holds the *desired state*: which proxies exist, which faults are active, and when their *leases* end. A
fault may stay active only until its lease ends. The main process sends that state over a Unix socket, together with the
listening sockets. In return it fetches traffic statistics and *effects*, the counters of what each fault has affected.
Either process can outlive the other. A new proxy process receives the desired state again, and a new main process
*adopts* the proxy process that is still running.

Used by both processes:

- `messages` defines the requests, the responses and their payloads.
- `protocol` describes how they are sent, and has a blocking client.
- `client` has the framed channel that passes file descriptors, and the asyncio client.

In the main process:

- `supervisor` starts or adopts the proxy process, pings it, and replaces it if it exits or hangs.

In the proxy process:

- `server` applies requests to the proxies, and exits if no main process connects for too long.
- `reaper_watchdog` restarts the *reaper*, the watchdog that reverts all faults when the main process dies.
"""
