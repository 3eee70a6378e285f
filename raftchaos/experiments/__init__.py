"""Experiments, from the document that a user writes to the verdict and its report.

In the order in which an experiment passes through them:

- `spec` declares the sections of a document, and `scenarios` has ready-made experiments.
- `validation` checks a document, looks up its references and fills in its defaults. Start at `validation.loader`.
- `validator_pool` runs that validation in worker processes with resource limits.
- `state` has the records that a cluster keeps: resolved experiments, tasks, runs, nodes and schedules.
- `evaluation` reaches the verdict, and `reasons` represents its grounds as data.
- `results` holds what came out, as the API returns it, and `report` renders that as files.

`spec`, `evaluation` and `results` do no I/O. DESIGN.md gives the reasons for the design.
"""
