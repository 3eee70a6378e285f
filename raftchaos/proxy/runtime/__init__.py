"""The I/O layer of the proxy process: the sockets and timers that drive the sans-I/O engines.

The data plane contains proxies, and a proxy contains connections. A *connection* has one engine and two *endpoints*:
the asyncio protocols of the client's socket and the service's socket. Data goes through the engine unless a shortcut
applies: a *fast path* for small messages, or a *splice* inside the kernel for bulk transfers.

The main process keeps extending the lease, and faults are reverted when it expires.

The modules, starting with the highest level:

- `data_plane` is the root object, with the timers for leases, pulses and statistics.
- `fault_table` records which faults are active, under which lease, and what they have done.
- `redirects` owns the rules that redirect a running program to a proxy, and closes its connections afterwards.
- `http_guard` checks that redirected connections are HTTP, if that was stated. `http_query` asks a server.
- `callers` looks up the user who opened a redirected connection.
- `proxy` is one proxy, with its connections and its faults.
- `listener` accepts clients, or closes the port so that the kernel refuses them.
- `connection` passes socket events to the engine and executes its commands.
- `endpoints` has the asyncio protocol of each socket, with backpressure.
- `upstream` connects to the service, and `host_header` addresses requests to it.
- `fast_path` (with `delay_path`) and `splice` are the two shortcuts.
- `cluster_endpoints` gives each server of a Redis, Kafka or MongoDB cluster its own proxy port.
- `announcements` decides whether the addresses that a server announces lead past the proxies.
- `aggregator` builds the traffic bucket of each second, and keeps the totals of the process.
- `timers` provides sub-millisecond timers for all connections.
"""
