"""Probes and load generation, which run in sandboxed child processes of a peer.

A *probe* is a repeated check of a service, such as an HTTP request. A *prober* is the object that runs one probe; there
is a prober class for each probe type. The result of a check is passed, failed or *unknown*; an unknown result says
nothing about the service. A *load* sends requests at a constant rate. A *write audit* makes a load write numbered
records, and reads them back after an experiment's faults have ended. This package only measures; the cluster's leader
evaluates the results.

The child processes parse untrusted responses, so their sandbox forbids them to open files or sockets. They request
files and sockets from *helper* processes, through a remote procedure call client named the *broker*.

- `catalog` declares the probe types, `spec` holds what is asked for, and `results` what came out. They do no I/O.
- `probers` implements the probe types, except for HTTP.
- `http` has that prober, and the logins, sequences and response checks that it shares with loads.
- `metrics` reads series from Prometheus, and finds out which period of time the value of a PromQL query describes.
- `load` sends loads, `write_audit` verifies their writes, and `jobs` follows the jobs of a queue.
- `service` counts the packets of a service that a `service` probe watches.
- `runtime` runs the child processes and their helpers, and `__main__` is the entry point of a child.

DESIGN.md gives the reasons for this design.
"""
