"""Keeps a request within its `raftchaos.api.scope.NamespaceScope`, without the handlers having to know.

A *tenant* is a Kubernetes user whose rights end at the namespace. What is not listed here is denied to a tenant.

- `routes` lists the routes that have a scope, and runs their handlers within it.
- `services` is the peer as such a handler sees it.
- `views` cuts the state, the service map and the events down to a namespace.
- `reach` decides whether an experiment or a suite stays within a namespace.
"""
