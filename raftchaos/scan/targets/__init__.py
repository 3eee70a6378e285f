"""The program under test.

- `base` is what procedures need of it. `process` runs it on this machine, and `compose_service` in a container.
- `ports` finds out whether it listens, and `development_servers` whether its server is only meant for development.
- `other_clients` finds the programs that use its dependencies without being scanned.
"""
