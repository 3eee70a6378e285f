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

"The redirect" in `faults/DESIGN.md` gives the reasons for the design. These limits remain:

- Only parsed protocols show their transactions. An encrypted or unknown connection counts as idle after a response,
  even within a transaction.
- A session may hold more than a transaction. Closing it releases advisory locks and ends subscriptions.
- The proxy accepts before it connects. While the server is down or the firewall refuses, clients see a closed
  connection instead of a refused one.
- The firewall is inspected before the redirect begins. A rule for cgroups that is added later, or a filtered unit that
  opens its first socket later, is not noticed.
- Firewalls in user space are not inspected. One that decides by the program, as OpenSnitch does, sees the proxy.
- Only the main process deletes entries of connection tracking. If it is killed, they last for up to two minutes.
"""
