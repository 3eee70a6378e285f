"""The control channel between the main process and the proxy process.

The main process holds the *desired state*: which proxies exist, which faults are active, and when the faults' leases
end. The main process sends the desired state over a Unix socket, together with the proxies' listening sockets. It also
fetches traffic statistics and the effects of faults.

Either process can outlive the other. If the proxy process is replaced, the main process sends the desired state to the
new one. If the main process is replaced, the new one *adopts* (takes control of) the running proxy process.

Used by both processes:

- `messages` defines the requests, the responses and their payloads.
- `protocol` describes how messages are sent, and provides a blocking client.
- `installation` identifies the code that a process runs.
- `client` provides the asyncio client, and the channel that carries messages and file descriptors.

In the main process:

- `interface` is how the other components control the proxy process.
- `supervisor` starts or adopts the proxy process, pings it, and replaces it if it exits, hangs or is out of date.
- `listening` creates the sockets of proxies, and `temporary_pool` the proxies for a captured program.
- `draining` controls the replaced processes that still have connections, and `socket_paths` finds them.
- `inherited` connects to the processes that have outlived the previous main process.
- `redirect_watchdog` lists the redirects of all processes, and kills a frozen one that has any.
- `process_handle` watches and kills one process.

In the proxy process:

- `server` applies requests to the proxies, and exits if it is without a main process for too long.
- `reaper_watchdog` restarts the reaper.
"""
