"""The top-level commands of `raftchaos`, one module for each.

Each module is named after its command. Its attribute `command` is either a click command or a group of subcommands,
such as `task list` and `task show`. `raftchaos.cli.main` imports a module only when it needs that command. `main` keeps
its own table of names and summaries for `raftchaos --help`, so a new command must also be added there.

The docstring of a command's function is its `--help` text. The function returns its exit code, or None for 0, and
reports a failure by raising `RaftchaosError`.
"""
