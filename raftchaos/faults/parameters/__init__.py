"""The parts from which the catalog declares its faults. Nothing here performs I/O.

- `host_fault_type` is the class of a catalog entry.
- `common_parameters` has the parameters that can be read without knowing a fault's type.
- `network_parameters` selects packets, and `process_selector` processes.
"""
