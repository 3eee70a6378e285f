"""The built-in checks, one in each module. What they have in common is in `framework`.

A module defines its check as `CHECK`. If the same rule holds for another workload, or has a part with cases of its own,
the module defines that too, as in `WORKER_CHECK`.

The docstring of a module is the only description of its rule: what is a weakness, what is not a finding, and why. It is
published in `docs/reference/checks.md`.
"""
