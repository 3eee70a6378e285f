"""The definitions of objectives. Nothing here performs I/O or imports numpy.

- `objective` defines an objective, in the form that the cluster stores.

`raftchaos.analytics.objective_file` reads objectives as users write them.
"""
