"""The additional duties of a peer in Kubernetes.

- `duties` connects those that run all the time.
- `account_review` authenticates joining peers and operators by their service accounts.
- `user_review` does the same for people who log in with their kubeconfig.
- `authority_publisher` tells those pods which CA to trust.
- `node_role` finds out whether the peer's node belongs to the control plane.
- `pod_lookup` resolves the pod rules of an experiment to pods.
- `workload_targets` derives such rules from a `service` that runs in pods.
- `request_authorization` checks that a user may access what their probes, hooks and loads contact.
- `confinement` keeps the planned cells of a user's suite within what the operator has checked.
- `orphan_cleanup` reverts the faults that a lost node has left behind.
"""
