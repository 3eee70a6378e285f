"""Faults on Kubernetes pods and nodes, and the permission checks for all faults on a Kubernetes node.

Most faults here are *patch faults*: they change some fields of a resource through the API server, and change them back.
The undo step that reverts such a change is stored in a ConfigMap, so that the peer on another node can execute it if
this node is lost. These ConfigMaps form the *remote journal*.

- `patch_fault` contains the base class of `node_cordon`, `node_drain`, `pod_failure` and `scale`.
- `remote_journal` stores and executes the undo steps of patch faults.

The faults that end pods or containers cannot be reverted:

- `pod_kill` deletes pods, and `pod_restart` restarts a container within its pod.
- `replacement` contains the base class of `pod_evict` and `pod_rollout`. `eviction` serves `node_drain` too.

Proxy faults reach a pod through a redirect: an nftables rule that sends connections to a proxy in the pod's network
namespace.

- `inbound_redirect` manages those proxies and rules.
- `raftchaos.faults.redirect` handles the connections that a pod opens.

Two modules apply to faults of every type:

- `authorization` checks that nodes and pods allow faults by an annotation, and that the user has access to them.
- `blast_radius` determines which pods a fault on a target would affect.
"""
