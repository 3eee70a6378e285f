"""The records of what each node has observed during a task. A node keeps its own, so they are not replicated.

- `task_history` defines a node's record of a task, and merges the records of several nodes.
- `client_traffic` adds up the traffic of the service's clients for that record.
- `watchers` adds what each watcher saw in each of the `spans`, which becomes the report's timeline.
"""
