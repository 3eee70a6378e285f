"""The redirect, which sends a running program's outbound connections through a proxy in its own network namespace.

Hosts, containers and pods share this mechanism. A redirect lasts as long as its proxy has a fault, and the proxy
process owns its rules (`raftchaos.proxy.runtime.redirects`).

- `plan` decides what is redirected, and describes the access that this needs.
- `firewall` refuses clients whose firewall could tell the proxy from them. `firewall_rules` reads the rules for that,
  and `cgroup_firewalls` the programs of cgroups.
- `trial_connections` tries the way to the proxy, and asks the server for its protocol.
- `tables` creates the listening sockets and the nftables tables.
- `direct_connections` finds and closes the connections that predate the rules.
- `shared` starts a redirect for its first fault, and follows both ends while it lasts.
- `draining` closes the idle connections before a regular end.
- `undo` deletes the copies of a pod's keys.

For the connections that a pod accepts, `port_state` holds the state that the faults on one port share, and
`unredirected` follows the connections that predate its proxy.
"""
