"""The peer that systemd runs on a host, with the unit `deploy/systemd/raftchaos.service`.

- `unit` has the paths of that unit, and controls it through `systemctl`.
- `settings` chooses the peer's addresses, and writes its configuration file.
- `enrolling` makes the host found or join a cluster, and `leaving` takes it out again.
"""
