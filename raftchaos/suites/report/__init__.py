"""Words the results of cells, and shows suite runs. Nothing here decides a result.

- `cell_text` gives a judged cell its explanation and its advice.
- `run_view` is what every report of a suite run shows, and `single_cell` is a cell that has run by itself.
- `plan_view` shows the cells that a suite has, and what it leaves out.
- `summary` gives the share of cells that passed, its trend, the changes, and the failures by their harm.
- `labels`, `matrix_text`, `history_text` and `summary_text` word the matrix and that summary.
- `formats` renders a suite run as a report, which `document` builds for people and `junit` for CI servers.
"""
