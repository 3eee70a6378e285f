"""Network faults, injected through the Linux kernel's nftables and traffic control (tc).

A fault selects packets in a network namespace and applies an *action* to them: it drops them, rejects them, or sends
them through a queueing discipline (qdisc) that limits or delays them. Each peer has
its own nftables table and qdisc, so the host's existing rules are never changed.

A node may keep faults active only until a deadline, the end of its lease. Every rule matches only while an nftables set
contains elements, and those elements expire at that deadline. The kernel therefore ends a fault even if all processes
of the peer are killed.

The faults are `partition`, `packet_loss`, `packet_reject`, `dead_connections`, `frozen_server`, `dns_failure`,
`network_delay` and `network_bandwidth`. They build on these modules:

- `nft_fault` and `tc_fault` contain the base classes.
- `self_isolation_check` refuses faults that would cut the peer off from its cluster.
- `exemption_policy` decides which traffic a fault spares, and `kubelet_exemption` finds the kubelet's probes.
- `open_connections` finds and resets the selected connections.
- `delay_worker` and `delay_process` delay packets where the kernel lacks netem.
- `temporary_routes` serves `address_change`, which moves a name.
- `live_rules` reads the active rules back, and `undo` reverts the faults.

`raftchaos.faults.rules` generates the rules, and `raftchaos.faults.netstack` talks to the kernel.
"""
