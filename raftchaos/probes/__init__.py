"""Probes and load generation, which run in sandboxed child processes of a peer.

A *prober* is the object that runs one probe. The result of a check is passed, failed or *unknown*; an unknown result
says nothing about the service. This package only measures; the cluster's leader evaluates the results.

The child processes parse untrusted responses, so their sandbox forbids them to open files or sockets. They request
files and sockets from *helper* processes, through a remote procedure call client named the *broker*.

Each folder imports only from those that follow it:

- `__main__` is the entry point of a child process.
- `load` sends loads, `jobs` follows the jobs of a queue, and `service` counts the packets of a watched service.
- `runtime` runs the child processes and their helpers, and `write_audit` verifies the writes of a load.
- `probers` performs the checks of the probe types.
- `metrics` reads series from Prometheus, and finds out which period of time the value of a PromQL query describes.
- `http` has the client, the logins, the sequences and the response checks that probes share with loads.
- `access` defines what sandboxed code may reach.
- `results` holds what came out. Like the next two, it does no I/O.
- `spec` holds what is asked for.
- `catalog` declares the probe types with their traits. A new type begins there.

DESIGN.md gives the reasons for this design.
"""
