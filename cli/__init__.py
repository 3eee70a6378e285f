"""The command line: one file a noun. Nothing here decides; it asks peers, and shows what they say.

The files stand in `cli/` at the top, where people look for them; the link `raftchaos/cli` makes them `raftchaos.cli`,
so that they are imported, checked and installed with the package.
"""

INTERRUPTED = 130  # as a shell tells it: 128 + SIGINT


def start() -> int:
    """What the installed command calls. Ctrl-C shows no traceback, not even while the rest is being imported."""
    try:
        from raftchaos.cli.main import program

        program()
    except KeyboardInterrupt:
        return INTERRUPTED
