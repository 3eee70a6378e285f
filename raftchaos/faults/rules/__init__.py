"""The text of all nftables rules, which `raftchaos.faults.netstack` installs.

They are in one place so that `raftchaos.faults.requirements` can try a sample of each kind before a fault needs it.

- `ruleset` generates the rules of packet faults. `exemptions` and `payload_match` add those for the spared traffic.
- `kubelet_rules` recognizes the kubelet's probes.
- `address_rules` gives a server new addresses.
- `redirect_rules` leads connections to a proxy.
- `observation_rules` copies the packets of a watched instance.
- `selection_rules` renders selected traffic as conditions, for all of them.
"""
