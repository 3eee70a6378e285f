"""Capture for a service of an unchanged Docker Compose project. This machine needs only the `docker` client.

The user's containers of the service, the *originals*, are stopped. A *sidecar* takes over their ports and names, and a
copy of the service joins its network namespace, as in a pod. The sidecar routes the copy's connections through a
*tunnel* to the proxies on this machine, and from there to the dependencies. A *watchdog* process restores the project.
The service's *workers* are further services that are replaced in the same way, and share its proxies. DESIGN.md gives
the reasons.

On this machine:

- `session` defines `ComposeCapture`, the entry point, and `container` controls the copy.
- `docker` runs the client, `project` reads and checks the user's project, and `replacement` defines our containers.
- `sidecar_client` starts the sidecar and renews its lease. `router` chooses the proxy for each connection.
- `trust` makes the copy trust the proxies for HTTPS, and `placeholders` keeps the service's addresses.
- `left_out` finds the services that use the same dependencies without being captured.
- `watchdog` keeps the undo record, and carries it out. `volumes` decides which volumes it may remove.

In the sidecar, which has only the standard library:

- `sidecar` is its program, and `netfilter` writes its rules.
- `tunnel` runs at both ends.
"""
