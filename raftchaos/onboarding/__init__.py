"""Finds out what to test, and writes the first experiments: the logic behind `raftchaos init`.

`init` starts from the user's *service*, the program under test. It discovers the service's *dependencies*, such as
databases and other services. A scan finds them, or the cluster if the service is already running. It then
generates the first experiments. Prompts and terminal output belong to `raftchaos.cli.init`.

- `service` parses the service's address and checks how it responds.
- `http_request` defines a request as the user supplies it.
- `application` tries the requests with the client in `browser`, and generates the Application document.
- `login` finds out how to log in. `correlation` and `html_forms` find the CSRF tokens that a form needs.
- `credentials` moves passwords and tokens out of the document, into the peer's secrets.
- `experiments` generates the experiments after a scan, and `service_experiments` those for a running service.
- `service_plan` holds what is known about a running service, and `dependency_events` the faults of each event.
- `audit_load` describes the requests that show whether a worker loses jobs.
- `instances` finds the address of one instance behind a load balancer.
- `system_programs` tells the platform's own programs from the services to test.
"""
