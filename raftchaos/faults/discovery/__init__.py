"""Find the services of a node, and which of them calls which. Nothing here changes the machine.

A node's *inventory* lists its services with their processes and addresses. Faults select from the same inventory. The
*service map* is the join of all nodes' inventories. The types of both are in `raftchaos.faults.results`.

- `naming` decides to which service a process belongs.
- `containers` asks Docker or Kubernetes for names and forwarded addresses. `workloads` interprets the latter's answers.
- `inventory` reads the processes, with the socket tables and addresses of their network namespaces.
- `watch` adds the connections of some seconds. It learns of short ones from `tracepoint`.
- `sidecars` finds the proxy of a service mesh, so that a call which it relays counts once.
- `connection_use` tells `watch` which connections last, and which are idle.
- `protocol_observer` tells `watch` which `protocol_signatures` arrive on each connection, with a `socket_filter`.
- `unix_sockets` tells `watch` which services have connections that it cannot see.
- `lookup_observer` tells `watch` which names were looked up. DNS responses are the only payload that is read.
- `server_names` finds the host names of servers. It looks them up with `service_dns`, and keeps `name_history`.
- `releases` tells which release of a service runs. Like `server_names`, it gives up at a `deadline`.
- `units` asks systemd for the units of a service, and for the other services that their restart takes down.
- `truncation` limits the size of an inventory that is sent to another node.
- `join` builds the map, in which `link_protocol` names the protocols.

Nothing watches in the background. A map thus costs nothing until somebody asks, is never out of date, and stays out of
the Raft log. In return, it lacks the calls that did not happen during the watch, so every map says how long that was.
"""
