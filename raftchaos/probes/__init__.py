"""Probes and load generation, which run in sandboxed child processes of a peer.

A *probe* is a repeated check of a service, such as an HTTP request. A *prober* is the object that runs one probe; there
is a prober class for each probe type. The result of a check is passed, failed or *unknown*; an unknown result says
nothing about the service. A *load* sends requests at a constant rate. A *write audit* makes a load write numbered
records, and reads them back after an experiment's faults have ended. This package only measures; the cluster's leader
evaluates the results.

The child processes parse untrusted responses, so their sandbox forbids them to open files or sockets. They request
files and sockets from *helper* processes, through a remote procedure call client named the *broker*.

- `supervisor` runs in the main process, `__main__` is the entry point of a child process, and `ipc` connects the two.
- `base` defines `Prober` and `ProbeAccess`, and `runner` runs each prober at its interval.
- `http`, `tcp`, `prometheus`, `kubernetes` and `local` contain the probers.
- `service_client` connects to services, and `response` reads their HTTP responses.
- `http` also has the logins, sequences and response checks that loads and write audits share with the probe.
- `load_generator` sends one load, `load_runner` manages all loads, and `write_audit` verifies their writes.
- `access` implements `ProbeAccess`, `broker` sends requests to the helpers, and `broker_helpers` serves the requests.
- `unprivileged_ops`, `privileged_ops` and `secret_files` contain the operations that the helpers perform.

DESIGN.md gives the reasons for this design.
"""
