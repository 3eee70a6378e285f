"""The table of dependencies: how each service fares under each event at each of its dependencies.

- `cells` judges a cell from the evidence in the report of its task, and the report then carries it.
- `run` decides in which order the cells run, and which are skipped.
- `text` and `history_text` word the table, and `formats` renders it as a report.
"""
