"""The schema of every message between Raft peers.

The Raft library PySyncObj does not validate its input, so only messages that match the schema are passed to it.
"""

from typing import Any, Final

from raftchaos.raft.entries import Call

_Fields = dict[str, type | tuple[type, ...]]

LIBRARY_MESSAGES: Final[dict[str, _Fields]] = {
    "request_vote": {"term": int, "last_log_term": int, "last_log_index": int},
    "response_vote": {"term": int},
    "append_entries": {"term": int, "commit_index": int, "prevLogIdx": int, "prevLogTerm": int, "entries": tuple},
    "next_node_idx": {"next_node_idx": int, "reset": bool, "success": bool},
    "timeout_now": {"term": int},
    "apply_command": {"command": bytes},
}
"""The messages of PySyncObj, with the fields that the library defines."""

_ADDED_FIELDS: Final[dict[str, _Fields]] = {
    "append_entries": {"attempt": int, "resting": bool},
    "next_node_idx": {"term": int, "attempt": int, "recovering": bool},
    "apply_command": {"attempt": int},
}
"""The fields that raftchaos adds to the library's messages."""

_OWN_MESSAGES: Final[dict[str, _Fields]] = {
    "pre_vote": {"term": int, "round": int, "last_log_term": int, "last_log_index": int},
    "pre_vote_granted": {"term": int, "round": int},
    "later_term": {"term": int},
    "stepped_down": {"term": int},
    "ping": {"term": int, "round": int},
    "pong": {"term": int, "round": int},
    "command_refused": {"request_id": str, "attempt": int},
    "read_index": {"id": str},
    "read_index_reply": {"id": str, "index": (int, type(None))},
    "recovery_status": {"recovering": bool, "moved": bool},
    "confirm_move": {},
    "liveness_probe": {"number": int},
    "liveness_reply": {"number": int},
    "disk_status": {"full": bool},
    "last_acknowledged": {"term": int, "index": int, "entry_term": int},
    "last_start": {"directory": str, "incarnation": int},
    "remove_me": {},
    "application": {"body": dict},
}
"""The messages that raftchaos defines itself."""

_EXTENDED_LIBRARY_MESSAGES: Final = {
    kind: fields | _ADDED_FIELDS.get(kind, {}) for kind, fields in LIBRARY_MESSAGES.items()
}
SCHEMA: Final = _EXTENDED_LIBRARY_MESSAGES | _OWN_MESSAGES
"""The fields of each message type, with their Python types. Every message also has the field `type`."""
_CHUNK_FIELDS: Final[_Fields] = {"serialized": tuple, "chunk_number": int}
"""The additional fields of an `append_entries` message that carries a chunk of a snapshot."""


def validate(message: Any) -> dict[str, Any]:
    """Return the message if it has exactly the fields of one of the types in `SCHEMA`.

    Raises:
        ValueError: The message is malformed. The error says how.
    """
    if not isinstance(message, dict):
        raise ValueError(f"a message must be a map, not a {type(message).__name__}")
    kind = message.get("type")
    if not isinstance(kind, str) or kind not in SCHEMA:
        raise ValueError(f"unknown type of message {str(kind)[:40]!r}")
    fields = SCHEMA[kind]
    is_chunk = kind == "append_entries" and "serialized" in message
    if is_chunk:
        fields = fields | _CHUNK_FIELDS
    _validate_fields(kind, message, fields)
    if is_chunk:
        if tuple(map(type, message["serialized"])) != (bytes, bool, bool) or message["entries"]:
            raise ValueError("a snapshot chunk must consist of data and two flags, without entries")
    elif kind == "append_entries":
        _validate_entries(message["prevLogIdx"], message["entries"])
    elif kind == "apply_command":
        # This raises ValueError if the command is malformed.
        Call.decode(message["command"])
    return message


def _validate_fields(kind: str, message: dict[str, Any], fields: _Fields) -> None:
    for name, expected_type in fields.items():
        value = message.get(name, ...)
        if not isinstance(value, expected_type):
            raise ValueError(f"{name!r} in a {kind!r} message is missing or has the wrong type")
        if expected_type is int and value < 0:  # type: ignore[operator]  # It was just checked to be an int.
            raise ValueError(f"{name!r} in a {kind!r} message is negative")
    # Unknown fields are rejected because the library would act on some of them, such as the fields with which it splits
    # a large entry across messages. The `+ 1` accounts for the field `type`, which `fields` does not list.
    if len(message) != len(fields) + 1:
        raise ValueError(f"a {kind!r} message has unknown fields")


def _validate_entries(previous_index: int, entries: tuple[Any, ...]) -> None:
    for expected_index, entry in enumerate(entries, previous_index + 1):
        if not isinstance(entry, tuple) or len(entry) != 3:
            raise ValueError("an entry must consist of payload, index and term")
        payload, index, term = entry
        if not isinstance(payload, bytes) or not payload or type(index) is not int or type(term) is not int:
            raise ValueError("an entry must consist of payload, index and term")
        if index != expected_index:
            raise ValueError(f"found entry {index}, expected {expected_index}")
