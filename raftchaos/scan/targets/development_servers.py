"""Recognizes the servers that are not meant for production, and whose shutdown therefore says nothing about it."""

import re
from collections.abc import Iterable, Sequence
from pathlib import PurePath
from typing import Final

_PRODUCTS: Final = ("Werkzeug", "WSGIServer", "BaseHTTP", "SimpleHTTP", "WEBrick")
_COMMANDS: Final = (
    *("manage runserver", "flask run", "fastapi dev", "uvicorn --reload", "php -S", "artisan serve"),
    *("next dev", "nuxt dev", "node vite", "node nodemon", "node --watch", "tsx watch", "dotnet watch"),
)


def find_development_server(server_header: str | None, command_lines: Iterable[Sequence[str]]) -> str | None:
    """Return the name of the server that an HTTP header `Server` or a process reveals, or None."""
    # The first product may lack its version (RFC 9110, 10.2.4), as Python's do since 3.15.
    if server_header is not None and (product := re.split("[/ ]", server_header)[0]) in _PRODUCTS:
        return product
    for arguments in command_lines:
        words = {PurePath(argument).stem for argument in arguments}
        for command in _COMMANDS:
            if words.issuperset(command.split()):
                return command
    return None
