"""The destinations of a write that leaves the service: recipients, a queue, a topic, a route, or a host and a path.

The trace has only keyed hashes of them. Their key differs from that of all other hashes, because the scan gets it, in
order to recognize the addresses that its own flow has used. It never stores that key.
"""

import hmac
import json
import re
from typing import Final
from urllib.parse import unquote_to_bytes

MAX_DESTINATIONS: Final = 8
"""The number of destinations that are listed for one call. It bounds the size of a trace."""
MAIL_ADDRESS: Final = re.compile(r"(?<![\w.+-])[\w.+-]{1,64}+@[\w-]{1,63}+(?:\.[\w-]{1,63}+){0,8}")
"""The common form of an address. A match must begin at the start of a word, which keeps a search linear."""
_DIGEST_BYTES: Final = 8
_RECIPIENT_FIELD: Final = re.compile(
    rb"""(?:\A|&)(?:to|recipients?|channel|QueueUrl|TopicArn|Destination\.ToAddresses\.member\.1)=([^&]{1,320})"""
    rb"""|"(?:to|ToAddresses|recipients?|channel|QueueUrl|TopicArn)"[\s:\[]{1,80}+"""
    rb"""(?:\{\s{0,80}+(?:"name"[\s:]{1,9}+"[^"]{0,100}+"[\s,]{1,80}+)?"(?:email|address)"[\s:]{1,9}+)?"""
    rb"""("(?:[^"\\]|\\.){1,320}+")""",
    re.IGNORECASE,
)
"""The field of a form or of JSON in which the HTTP APIs for mail, chat and queues take their (first) recipient."""
_OTHER_RECIPIENT: Final = re.compile(rb"\+\d{6,15}|[#@][\w.-]+|[CDG][A-Z\d]{8,}|https?://.+|arn:.+")
"""A phone number, a channel of a chat, a queue or a topic. Fields of the same names also hold dates and accounts."""
_TEXT_FIELD: Final = re.compile(rb"""(?:\A|[&".])(?:subject|text|(?:message)?body|html)["=.]""", re.IGNORECASE)
_AMOUNT_FIELD: Final = re.compile(rb"""amount\w{0,20}["=]""", re.IGNORECASE)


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
    for field in _RECIPIENT_FIELD.finditer(data):
        value = _json_text(field[2]) if field[2] else unquote_to_bytes(field[1].replace(b"+", b" "))
        if _OTHER_RECIPIENT.fullmatch(value) or MAIL_ADDRESS.search(value.decode(errors="replace")):
            return recipient_in(value)
    return None


def is_message_body(data: bytes) -> bool:
    """Return whether a body with a recipient carries a text to it. A payment may have a recipient and a text too."""
    return _TEXT_FIELD.search(data) is not None and _AMOUNT_FIELD.search(data) is None


def _json_text(literal: bytes) -> bytes:
    try:
        text: str = json.loads(literal)
    except ValueError:  # The server, not the proxy, rejects a malformed body.
        return b""
    return text.encode(errors="replace")
