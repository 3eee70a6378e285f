"""The documents that users write, their validation, and the resolved experiment that results from it.

- `spec` declares the sections of a document, and `scenarios` has ready-made experiments.
- `files` finds the documents in a folder, and loads them.
- `validation` checks a document, looks up its references and fills in its defaults. Start at `validation.loader`.
- `resolved`, `schedules` and `suites` are what validation produces, and `secrets` makes their public form.
- `cell_definition` and `cells` say which cell of the result matrix an experiment tests, and `version`
  whether it has been edited.
- `statuses`, `reasons` and `probe_summaries` are the terms in which its result is stated.

DESIGN.md gives the reasons for the design.
"""
