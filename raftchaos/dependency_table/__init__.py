"""The table of dependencies: how each service fares under each event at each of its dependencies.

- `cells` judges a cell from the evidence in the report of its task, and the report then carries it.
- `estimate` says how long a cell will probably take.
- `single_cell` adds the acceptance and the earlier result to a cell that has run by itself.
- `suite_rules` decides what a suite run does next, and `suite_start` what it takes from earlier runs.
- `suite_results` judges its tasks, `suite_outcome` counts its cells, and `suite_view` is what its reports show.
- `summary` gives the share of cells that passed, its trend, the changes, and the failures by their harm.
- `labels`, `text`, `history_text` and `summary_text` word the table and that summary.
- `formats` renders a suite run as a report, which `document` builds for people and `junit` for CI servers.
"""
