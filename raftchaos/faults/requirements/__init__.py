"""Checks whether this machine has the features and permissions that faults require.

- `capabilities` names the requirements, each with its check and its remedy.
- `trials` installs the `sample_rules` and tries other features in a network namespace of its own.
"""
