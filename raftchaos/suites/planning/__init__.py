"""Plans the cells of the services that are running: the logic behind `raftchaos init --service` and `--all`.

These modules lead from a service map to documents, without any I/O:

- `planner` makes the `service_plan` of one service, and `all_services` those of a whole system. Start reading here.
- `saved_options` makes a plan with the options of earlier runs.
- `comparison` finds what a suite does not test yet, and what no longer runs.
- `system_programs` tells the platform's own programs from the services to test.
- `service_experiments` turns a plan into documents, with the faults of each event from `dependency_events`.
- `service_restart` makes the experiment that restarts a service which another has left broken.
- `left_out_events` says why a dependency does not get an event.
- `audit_load` describes the requests that show whether a worker loses jobs.
- `estimate` says how long a cell will probably take.

These check the documents, and store them:

- `instances` finds the address of one instance behind a load balancer.
- `dry_runs` keeps the experiments that the cluster would accept.
- `experiment_files` writes them without losing the user's edits, and `service_folders` gives each service a folder.
- `known_parts` lists what `init --all` has decided on.
- `suite_document` makes the ChaosSuite of a folder.
"""
