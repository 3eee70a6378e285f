"""Which services run on which node.

- `discovery` watches this node's services on request.
- `service_lookup` finds the nodes that run the services of a task, at its submission.
- `service_catalog` collects the nodes' services while a fault names a dependency, for `dependency_lookup` to search.
"""
