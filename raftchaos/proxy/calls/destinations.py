"""The *destinations* of a write that leaves the service: recipients, a queue, a topic, a route, or a host and a path.

The trace has only keyed hashes of them. Their key differs from that of all other hashes, because the scan gets it, in
order to recognize the addresses that its own flow has used. It never stores that key.
"""

from __future__ import annotations

import hmac
import re
from typing import Final
from urllib.parse import unquote_to_bytes

MAX_DESTINATIONS: Final = 8
"""The number of destinations that are listed for one call. It bounds the size of a trace."""
MAIL_ADDRESS: Final = re.compile(r"(?<![\w.+-])[\w.+-]{1,64}+@[\w-]{1,63}+(?:\.[\w-]{1,63}+){0,8}")
"""The common form of an address. A match must begin at the start of a word, which keeps a search linear."""
_DIGEST_BYTES: Final = 8
_RECIPIENT_FIELD: Final = re.compile(
    rb"""(?:\A|&)(?:to|recipients?|channel|QueueUrl|TopicArn)=([^&]{1,320})"""
    rb"""|"(?:to|ToAddresses|recipients?|channel|QueueUrl|TopicArn)": ?\[? ?"""
    rb"""(?:\{(?:"name": ?"[^"]{0,100}", ?)?"(?:email|address)": ?)?"([^"]{1,320})["]""",
    re.IGNORECASE,
)
"""The field of a form or of JSON in which the HTTP APIs for mail, chat and queues take their (first) recipient."""


def destination_key(digest_key: bytes) -> bytes:
    """Return the key for the hashes of destinations. It does not reveal the key from which it is derived."""
    return hmac.digest(digest_key, b"destinations", "sha256")


def destination_digest(key: bytes, destination: bytes) -> str:
    """Return the hash that stands for a destination in the trace."""
    return hmac.digest(key, destination, "sha256")[:_DIGEST_BYTES].hex()


def recipient_in(text: bytes) -> bytes:
    """Return the mail address in a text such as `Ann <Ann@example.org>` in lower case, or the text if it has none."""
    address = MAIL_ADDRESS.search(text.decode(errors="replace"))
    return text if address is None else address[0].lower().encode()


def recipient_in_body(data: bytes) -> bytes | None:
    """Return the recipient that a part of an HTTP body names, or None."""
    field = _RECIPIENT_FIELD.search(data)
    return None if field is None else recipient_in(field[2] or unquote_to_bytes(field[1].replace(b"+", b" ")))
