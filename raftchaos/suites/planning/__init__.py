"""Plans the cells of the services that are running, for a suite and for `raftchaos init`.

These modules lead from a suite and from what discovery has seen to documents, without any I/O:

- `suite_cells` lists the cells of a suite, and `planner` makes the `service_plan` of one service. Start reading here.
- `discovery_memory` adds each watch to the earlier ones, and resolves names.
- `selection` applies `never`, `skip` and `accepted`.
- `service_experiments` turns a plan into documents, with the faults of each event from `dependency_events` and
  `workload_events`.
- `watched_callers` finds the services between a tested one and the users.
- `literal_text` keeps the user's text in them from being read as expressions.
- `service_restart` makes the experiment that restarts a service which another has left broken.
- `left_out_events` says why a dependency does not get an event.
- `user_requests` and `audit_load` turn checks, applications and audits into probes and loads. `cell_checks` chooses
  those of a cell, and `handwritten_checks` adds the checks to any other experiment.
- `estimate` says how long a cell will probably take.

These check a suite:

- `submitted_suite` and `plan_check` refuse one whose cells could never run.
- `comparison` finds what it does not test yet, and what no longer runs. `system_programs` need no test.
- `saved_difference` finds what the saved suite runs although its file does not.
- `division` says which services have no room in it.

These serve the commands that read and write a folder:

- `suite_document` makes the ChaosSuite of a folder, and `suite_file` adds to its file.
- `experiment_files` writes a service's experiments without losing the user's edits.
- `generated_folder` reads such files, and `conversion` turns them into the fields of a suite.
- `instances` finds the address of one instance behind a load balancer.
- `dry_runs` keeps the experiments that the cluster would accept.
"""
