"""The `raftchaos` command line, built with click.

A command parses its options, calls the package whose job it is or the API of a peer, and prints the result, as a table
for people or as JSON or YAML for programs. Results go to stdout; progress, notes and errors go to stderr.
Slow imports are lazy, because imports take most of the time of a short command.

- `main` is the root group. It loads commands on demand and turns errors into exit codes.
- `commands` has one module for each top-level command, and `views` formats their output.
- `options`, `timeparse` and `completion` parse and complete arguments, and `passwords` reads a password.
- `init`, `scan`, `series` and `tasks` have the options and the output that several commands share.
- `peers` calls the peer that `--peer` selects. `files` reads the named files, and `report_files` writes reports.
- `captured_command` runs the program of `raftchaos exec` in the foreground.
- `error_text` formats errors, and `signals` lets a command clean up after Ctrl-C.
- `demo` has the programs behind `raftchaos demo`, and `mcp` the server for AI assistants.

The files are in `cli/` at the top of the repository, where they are easy to find. The symbolic link `raftchaos/cli`
points to that folder, so the files are imported, checked and installed as the subpackage `raftchaos.cli`.
"""

import gc
import sys

lazy from raftchaos.cli.main import run_and_exit
lazy from raftchaos.peer.lifecycle.stop_signals import defer_signals

EXIT_INTERRUPTED = 130
"""The exit code after Ctrl-C. Shells report it as 128 + SIGINT."""
_EXIT_UNUSABLE_MACHINE = 5
"""The exit code of `HostEnvironmentError`."""


def reduce_garbage_collection() -> None:
    """Make the garbage collector run less often. Call this before importing the commands.

    Imports create many objects and no garbage, and scanning those objects slows down a short command.
    """
    gc.set_threshold(100_000)


def defer_signals_of_peer() -> None:
    """Block the signals that `raftchaos peer` handles, if that is the command. It unblocks them when it is ready.

    They would otherwise end it during its imports, and leave running the proxies that it was about to take over.
    """
    if sys.argv[1:2] == ["peer"]:
        defer_signals()


def start() -> int:
    """Run the command line; this is the entry point of the installed `raftchaos` script.

    Ctrl-C prints no traceback, even while modules are still being imported.
    """
    if sys.platform == "win32":
        print("error: raftchaos does not run on Windows itself; install and run it in WSL", file=sys.stderr)
        return _EXIT_UNUSABLE_MACHINE
    defer_signals_of_peer()
    reduce_garbage_collection()
    try:
        run_and_exit()
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
