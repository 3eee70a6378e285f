"""Steady-state probes and load generation, which run in sandboxed child processes of a peer.

A *probe* is a repeated check of a service, such as an HTTP request. A *prober* is the object that runs one probe; there
is a prober class for each probe type. Each check passes, fails, or is *unknown*, which means that it says nothing about
the service. A *load* sends requests at a constant rate. A *write audit* is a load that writes numbered records and
reads them back after the faults. This package only measures; the leader evaluates the results.

The child processes parse untrusted responses, so they cannot open files or sockets. They request files and sockets from
*helper* processes, through a remote procedure call client named the *broker*.

- `supervisor` is the main process's side, `__main__` starts a child process, and `ipc` connects the two.
- `base` defines `Prober` and `ProbeAccess`, and `runner` runs each prober at its interval.
- `http`, `tcp`, `prometheus`, `kubernetes` and `local` contain the probers.
- `service_client` connects to services, and `response` reads their HTTP responses.
- `load_generator` sends one load, `load_runner` manages all of them, and `write_audit` verifies their writes.
- `access` implements `ProbeAccess`, `broker` carries its requests, and `broker_helpers` serves them.
- `unprivileged_ops`, `privileged_ops` and `secret_files` contain the operations that the helpers perform.

DESIGN.md gives the reasons for this design.
"""
