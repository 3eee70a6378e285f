"""The additional duties of a peer in Kubernetes.

- `pod_lookup` resolves the pod rules of an experiment to pods.
- `workload_targets` derives such rules from a `service` that runs in pods.
- `request_authorization` checks that a user may access what their probes, hooks and loads contact.
- `orphan_cleanup` reverts the faults that a lost node has left behind.
"""
