"""What users ask the analytics to watch. Nothing here performs I/O or imports numpy.

- `objective` defines an objective, in the form that the cluster stores.
- `objective_file` reads and validates objectives as users write them.
"""
