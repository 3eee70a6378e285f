"""Fetches the readings of the objectives that are assigned to this peer, and passes them to the analyst.

All queries run in the sandboxed query process (`raftchaos.probes.runtime.query_process`).

- `collector` follows the assignment, and runs a `reader` for each objective.
- `analyst_input` delivers the readings, after the objectives and the `cluster_faults` that the analyst needs for them.
- `access` reports to the cluster which objectives this peer can query.
- `query_check` judges a query on this peer, `cluster_check` asks other peers to do so, and `problems` words the result.

DESIGN.md gives the reasons for this design.
"""
