"""The events of a trial, as data for checks to judge.

- `requests` has the history of a request, and `outcomes` the ways in which one ends.
- `writes` derives from the calls of a history which writes took effect.
- `jobs` has the history of a worker's trial, and `deployments` those of starts and stops.
"""
