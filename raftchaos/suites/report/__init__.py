"""Words the results of cells, and shows suite runs. Nothing here decides a result.

- `cell_text` gives a judged cell its explanation and its advice.
- `run_view` is what every report of a suite run shows, and `single_cell` is a cell that has run by itself.
- `plan_view` shows the cells that a suite has, and what it leaves out.
- `weaknesses` groups the failed cells by their cause and ranks them, and `links` gives each link its worst result.
- `summary` gathers those, the changes and the trend. It needs only what the cluster stores, and no report of a task.
- `weakness_text` and `weakness_fixes` word a weakness, and `summary_text` the top sentences.
- `labels`, `matrix_text` and `history_text` word the matrix.
- `formats` renders a suite run as a report, which `document` builds for people and `junit` for CI servers.
- `map_layout`, `map_figure`, `matrix_figure`, `weakness_cards` and `weakness_chart` are the parts of that page.
"""
