"""The command line: one file a noun. Nothing here decides; it asks peers, and shows what they say.

The files stand in `cli/` at the top, where people look for them; the link `raftchaos/cli` makes them `raftchaos.cli`,
so that they are imported, checked and installed with the package.
"""

import gc

INTERRUPTED = 130  # as a shell tells it: 128 + SIGINT


def collect_rarely() -> None:
    """Call it before the imports: they make many objects and no garbage, and searching them slows a short command."""
    gc.set_threshold(100_000)


def start() -> int:
    """What the installed command calls. Ctrl-C shows no traceback, not even while the rest is being imported."""
    collect_rarely()
    try:
        from raftchaos.cli.main import program

        program()
    except KeyboardInterrupt:
        return INTERRUPTED
