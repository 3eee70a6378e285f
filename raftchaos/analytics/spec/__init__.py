"""The definitions of objectives. Nothing here performs I/O or imports numpy.

- `objective` defines an objective, in the form that the cluster stores.
- `objective_file` reads and validates objectives as users write them.
"""
