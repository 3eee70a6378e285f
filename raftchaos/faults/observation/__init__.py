"""Watches the instances of a running service for the `service` probe, without sending anything to them.

The package lives beside the faults because it finds a service as they do, and needs the same privileges and permission.

- `instances` finds the instances on this node, checks the permission to watch them, and follows their replacements.
- `capture` copies an instance's packets with nftables rules, and has the copies counted by a sandboxed process
  (`raftchaos.probes.service`).
- `processes` follows an instance's processes, and `connections` lists its open connections.
- `pod_status` polls the status of a pod, from which `pod_history` derives why a container has ended.
- `observer` combines all of that into one `ServiceActivity` for each second and instance.

`raftchaos/probes/DESIGN.md` gives the reasons for the design.
"""
