"""Read the password with which `init` or a scan logs in to the user's service."""

import os
import sys
from pathlib import Path
from typing import Final

import click

from raftchaos.cli.options import open_input
from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.openapi.security import PASSWORD_VARIABLE

_MAX_PASSWORD_BYTES: Final = 65_536


def read_password(user: str, *, from_stdin: bool = False, alternative: str = "type it in a terminal") -> str:
    """Return a user's password from standard input, the environment or a prompt. Raises `UsageError` if there is none.

    There is no option for the password itself, because other users of the machine can see a command's arguments.
    """
    password = ""
    if from_stdin:
        with open_input(Path("-")) as stream:
            password = stream.readline(_MAX_PASSWORD_BYTES).decode(errors="replace").rstrip("\r\n")
    elif PASSWORD_VARIABLE in os.environ:
        password = os.environ[PASSWORD_VARIABLE]
    elif sys.stdin is not None and sys.stdin.isatty():
        password = click.prompt(f"Password of {user}", hide_input=True, err=True)
    if not password:
        raise UsageError(f"found no password for {user}", hint=f"set {PASSWORD_VARIABLE}, or {alternative}")
    return password
