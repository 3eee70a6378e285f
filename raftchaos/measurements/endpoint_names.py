"""How a request's path is written in the name of its endpoint, such as `GET /orders/{id}`."""

import re
from typing import Final

MAX_ENDPOINT_LENGTH: Final = 128
"""The maximum length of the name that the proxy process gives to an endpoint."""
ID_PLACEHOLDER: Final = "{id}"
_IDENTIFIER_SEGMENT: Final = re.compile(r"\d+|[0-9a-fA-F-]{8,}|(?=[^/]*\d)[\w.~+=-]{16,}|[^/]{33,}")


def path_template(path: str) -> str:
    """Return a percent-decoded path with `{id}` in place of each segment that looks like an identifier."""
    segments = [ID_PLACEHOLDER if _IDENTIFIER_SEGMENT.fullmatch(segment) else segment for segment in path.split("/")]
    return label_text("/".join(segments))


def label_text(text: str) -> str:
    """Return a text in printable characters, and without the double quotes that enclose a metric's label."""
    text = text.replace('"', "'")
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else "?" for character in text)
