"""Admission control: what the state machine checks before it accepts a task or lets a run start.

- `admission` accepts or refuses an experiment, and reserves space for it in the replicated state.
- `capability` checks that the experiment's nodes can run its steps.
- `default_targets` refuses a new document that would hit several hosts without naming a target.
- `blast_radius` decides whether a planned run may start.
- `estimate` computes the progress that users see.
"""
