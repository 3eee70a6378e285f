"""The program under test.

- `base` is what procedures need of it. `process` runs it on this machine, and `compose_service` in a container.
- `ports` finds out whether it listens, and `development_servers` whether its server is only meant for development.
- `process_tree` finds its main process, and `sqlite_files` the SQLite databases that it writes, with `sqlite_watcher`.
- `traffic_guard` keeps the scan from repeating its traffic to other machines without permission.
- `other_clients` finds the programs that use its dependencies without being scanned.
"""
