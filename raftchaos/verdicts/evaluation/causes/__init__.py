"""Causes other than the faults that can explain a breach.

- `confounders`: events such as a lost node, or the faults of another experiment.
- `confinement`: whether the faults of another experiment could have reached the service.
- `overload`: a machine that is too busy, or a service that was slow before the faults.
- `periodicity`: outages that come at regular intervals, with or without faults.
"""
