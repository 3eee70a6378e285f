"""Which services run on which node.

- `discovery` watches this node's services on request, and `service_mapping` joins those of all nodes.
- `service_lookup` finds the nodes that run the services of a task, at its submission.
- `link_nodes` narrows them to those on which the service calls the dependency that the task watches.
- `watcher_placement` finds the nodes that can watch its callers and its other instances.
- `service_catalog` collects the nodes' services while a fault names a dependency, for `dependency_lookup` to search.
"""
