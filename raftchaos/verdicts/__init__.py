"""Judges a task, and reports it. Everything here is a function of what the nodes have observed.

- `evaluation` reaches the verdict. Start at `conclude` in `evaluation.verdict`.
- `task_records` holds what each node has observed during a task, and merges that into a report.
- `results` has the views of tasks and their reports, as the API returns them.
- `assembly` builds those views, and the summary that the cluster keeps of a finished task.
- `wording` turns reasons into sentences.
- `report` diagnoses a failure, and says what the report of a task contains.

DESIGN.md gives the reasons for the design.
"""
