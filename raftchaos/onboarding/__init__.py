"""Finds out what to test, and writes the first experiments: the logic behind `raftchaos init`.

Prompts and terminal output belong to `raftchaos.cli.init`.

For services that are running, these modules lead from a service map to documents, without any I/O:

- `planning` makes the `service_plan` of one service, and `all_services` those of a whole system. Start reading here.
- `comparison` finds what a suite does not test yet, and what no longer runs.
- `system_programs` tells the platform's own programs from the services to test.
- `service_experiments` turns a plan into documents, with the faults of each event from `dependency_events`.
- `service_restart` makes the experiment that restarts a service which another has left broken.
- `left_out_events` says why a dependency does not get an event.
- `audit_load` describes the requests that show whether a worker loses jobs.

These check the documents, and store them:

- `dry_runs` keeps the experiments that the cluster would accept.
- `project_files` writes them without losing the user's edits, and `service_folders` gives each service a folder.
- `known_parts` lists what `init --all` has decided on, and `saved_options` keeps the options of each service.
- `suite_document` makes the ChaosSuite of a folder.

These learn the application's requests:

- `service` parses the service's address and checks how it responds.
- `http_request` defines a request as the user supplies it.
- `application` tries the requests with the client in `browser`, and generates the Application document.
- `login` finds out how to log in. `correlation` and `html_forms` find the CSRF tokens that a form needs.
- `credentials` moves passwords and tokens out of the document, into the peer's secrets.
- `instances` finds the address of one instance behind a load balancer.
- `experiments` generates the experiments after a scan.
"""
