"""Access to the kernel's network stack.

- `netns` runs code and commands in a network namespace, and `netlink` sends requests to the kernel there.
- `nftables` installs, renews and deletes rules. `rule_names` names their objects, and `connection_sets` encodes the
  sets of connections.
- `tc` manages queueing disciplines.
- `sock_diag` lists and closes sockets, and `conntrack` handles tracked connections.
- `stray_syn` makes an idle connection send a packet.
- `tun` passes packets to a process, with the constants of `devices`.
- `dns_messages` has the wire format of DNS.

The reaper imports this package and must stay small, so this file imports nothing.
"""
