"""Capture: routing the connections of an unchanged program through proxies on this machine.

A seccomp filter suspends each `connect()` of a command and its descendants. The *supervisor*, a small process that is
the command's parent, connects the caller's socket to a proxy or lets the call proceed. The *router* runs in the process
that started the command. It tells the supervisor where each *destination* (the address given to `connect()`) leads. A
destination that gets a proxy is a dependency; any other is *untouched*. DESIGN.md gives the reasons.

In the process that starts the command:

- `session` defines `Capture`, the entry point, and `process` controls a command with all of its descendants.
- `proxies` is the interface to whoever runs the proxies: a peer, or a scan.
- `router` finds or creates the proxy for a destination, and `policy` decides whether it gets one and what it is called.
- `owners` identifies the program behind a listening socket, and `hosts` resolves and probes other destinations.
- `containers` asks Docker which container is behind an address.
- `https` chooses the HTTPS hosts that get faults, and `name_relay` tells their connections from others by name.
- `traffic_relay` lets a scan see what goes to other machines without a proxy, and `traffic_reader` classifies that.
- `leases` limits the time for which a program stays suspended if its scan freezes.
- `untouched` and `traffic` describe the destinations without a proxy, and what they got.

In the supervisor:

- `supervisor` is the process, and `interceptor` handles each `connect()`.
- `sqlite_locks` reports the writing transactions of SQLite to a scan.
- `notifications` wraps the kernel's interface.

In both:

- `messages` defines what the two sides send each other, and `unavailable` why capture may be impossible.
- `addresses` converts socket addresses, and `listeners` looks up listening sockets.

The package `compose` captures a service of a Docker Compose project instead. It lies above the modules here, none of
which imports it.
"""
