"""Names for the one-byte codes of PostgreSQL's protocol, in which a letter has a different meaning in each direction.

They are plain constants because an enum's members are slower to read, and the proxy compares them for every message.
See https://www.postgresql.org/docs/current/protocol-message-formats.html.
"""

from typing import Final


class FrontendType:
    """The first byte of a message from the client."""

    BIND: Final = b"B"
    CLOSE: Final = b"C"
    COPY_DONE: Final = b"c"
    COPY_FAIL: Final = b"f"
    DESCRIBE: Final = b"D"
    EXECUTE: Final = b"E"
    FLUSH: Final = b"H"
    FUNCTION_CALL: Final = b"F"
    PARSE: Final = b"P"
    QUERY: Final = b"Q"
    SYNC: Final = b"S"
    TERMINATE: Final = b"X"


class BackendType:
    """The first byte of a message from the server."""

    BIND_COMPLETE: Final = b"2"
    CLOSE_COMPLETE: Final = b"3"
    COMMAND_COMPLETE: Final = b"C"
    COPY_IN: Final = b"G"
    DATA_ROW: Final = b"D"
    EMPTY_QUERY: Final = b"I"
    ERROR: Final = b"E"
    PARAMETER_STATUS: Final = b"S"
    PARSE_COMPLETE: Final = b"1"
    PORTAL_SUSPENDED: Final = b"s"
    READY_FOR_QUERY: Final = b"Z"
    ROW_DESCRIPTION: Final = b"T"


class TransactionStatus:
    """The last byte of ReadyForQuery."""

    IDLE: Final = b"I"
    FAILED: Final = b"E"
