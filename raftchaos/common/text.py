"""Texts of bounded length, and lists of names for messages.

The replicated state machine stores what `clip` and `shorten_message` return, so their results are part of the stored
format, and must not change.
"""

from collections.abc import Sequence
from typing import Final

_ELLIPSIS: Final = "…"


def clip(text: str, max_bytes: int) -> str:
    """Truncate text to `max_bytes` of UTF-8, ending it with an ellipsis if anything was removed.

    Characters that UTF-8 cannot encode (lone surrogates) are replaced by "?".
    """
    encoded = text.encode("utf-8", "replace")
    if len(encoded) <= max_bytes:
        is_ascii = len(encoded) == len(text)
        return text if is_ascii else encoded.decode()
    kept_bytes = max(max_bytes - len(_ELLIPSIS.encode()), 0)
    return encoded[:kept_bytes].decode("utf-8", "ignore") + _ELLIPSIS


def shorten_message(message: str, max_bytes: int) -> str:
    """Fit a message into `max_bytes` of UTF-8 by replacing its middle with an ellipsis.

    A message begins with its subject, and ends with its cause and its remedy, so the end gets two thirds of the space.
    Use `clip` only for names and other values. Characters that UTF-8 cannot encode are replaced by "?".
    """
    encoded = message.encode("utf-8", "replace")
    if len(encoded) <= max_bytes:
        return encoded.decode()
    kept_bytes = max(max_bytes - len(_ELLIPSIS.encode()), 0)
    start_bytes = kept_bytes // 3
    end_bytes = kept_bytes - start_bytes
    start = encoded[:start_bytes].decode("utf-8", "ignore")
    end = encoded[len(encoded) - end_bytes :].decode("utf-8", "ignore")
    return start + _ELLIPSIS + end


def join_names(names: list[str], limit: int = 10) -> str:
    """Join the first `limit` names for a message, and say how many were left out."""
    joined = ", ".join(names[:limit])
    return joined if len(names) <= limit else f"{joined} and {len(names) - limit} more"


def format_names(names: Sequence[str]) -> str:
    """Join up to four names. A longer list is shortened to three names and a count of the rest."""
    return ", ".join(names) if len(names) <= 4 else f"{', '.join(names[:3])} and {len(names) - 3} more"
