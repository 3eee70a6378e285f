"""The output of a scan as data. Nothing here performs I/O.

- `scan_result` has the findings and all else that a scan has learned. `merge` joins the results of shards.
- `report` is the result in sentences and tables, and `finding_details` the evidence that goes with a finding.
- `sites` counts what a scan has tested, and `next_step` chooses what its user should do.
- `same_cause` joins the findings that one fix removes.
- `replay_id` identifies the trial of a finding in a later scan.
- `progress` has the events of a running scan.
"""
