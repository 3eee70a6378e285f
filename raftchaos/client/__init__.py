"""The typed client of the HTTP API, and the messages that it exchanges with a peer.

- `api_client` has the class `Client`. Its methods are in `tasks`, `schedules`, `suites`, `objectives`, `analytics`,
  `discovery`, `temporary_proxies` and `access`, on top of `base`.
- `transport` fails over between peers, `endpoints` chooses how to reach one, and `http` sends the request.
- `contexts` has the stored logins, and chooses the cluster that a command means.
- `kubernetes` reaches the peers in a Kubernetes cluster with the user's kubeconfig.
- `other_members` calls the rest of a cluster while the peer of this machine is down.
- `active_faults` asks several nodes for their faults.
- `slow_nodes` repeats a request that a busy node could not answer in time.
- `messages` has the bodies of requests and responses.
- `reverts` decides from the nodes' responses whether faults may be called reverted.
- `next_limits` and `state_difference` word two parts of a cluster's status.
"""
