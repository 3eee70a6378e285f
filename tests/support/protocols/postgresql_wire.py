"""Messages of PostgreSQL's frontend/backend protocol, and a fake server that speaks it."""

STARTUP_MESSAGE = (19).to_bytes(4, "big") + b"\0\3\0\0user\0shop\0\0"
READY_FOR_QUERY = b"Z\0\0\0\5I"


def postgresql_message(kind: bytes, body: bytes = b"") -> bytes:
    """Return a message with this type byte and body."""
    return kind + (4 + len(body)).to_bytes(4, "big") + body


def split_postgresql_messages(data: bytes) -> list[tuple[bytes, bytes]]:
    """Return the type byte and the body of each message."""
    messages = []
    offset = 0
    while offset < len(data):
        size = 1 + int.from_bytes(data[offset + 1 : offset + 5], "big")
        messages.append((data[offset : offset + 1], data[offset + 5 : offset + size]))
        offset += size
    return messages


class FakePostgresqlServer:
    """A server for simple and extended queries. `done` lists the statements that it has executed."""

    def __init__(self) -> None:
        self.read = len(STARTUP_MESSAGE)
        self.done: list[bytes] = []
        self._prepared: dict[bytes, bytes] = {}
        self._skips_until_sync = False
        self._bound = b""

    def answer(self, sent: bytes) -> bytes:
        """Return the responses to the complete messages that have arrived since the last call."""
        out = b""
        while len(sent) >= self.read + 5:
            size = 1 + int.from_bytes(sent[self.read + 1 : self.read + 5], "big")
            if len(sent) < self.read + size:
                break
            kind = sent[self.read : self.read + 1]
            body = sent[self.read + 5 : self.read + size]
            self.read += size
            out += self._handle(kind, body)
        return out

    def _handle(self, kind: bytes, body: bytes) -> bytes:
        if kind == b"S":
            self._skips_until_sync = False
            return READY_FOR_QUERY
        if self._skips_until_sync:
            return b""
        if kind == b"Q":
            return self._run(body[:-1]) + READY_FOR_QUERY
        if kind == b"P":
            name, text, _ = body.split(b"\0", 2)
            self._prepared[name] = text
            return postgresql_message(b"1")
        if kind == b"B":
            name = body.split(b"\0")[1]
            if name not in self._prepared:
                return self._fail(b'prepared statement "%s" does not exist' % name)
            self._bound = self._prepared[name]
            return postgresql_message(b"2")
        return self._run(self._bound)

    def _fail(self, reason: bytes) -> bytes:
        self._skips_until_sync = True
        return postgresql_message(b"E", b"SERROR\0VERROR\0C42601\0M" + reason + b"\0\0")

    def _run(self, text: bytes) -> bytes:
        if not text.startswith((b"select", b"insert")):
            out = self._fail(b'syntax error at or near "%s"' % text)
            self._skips_until_sync = False  # An error ends a simple query.
            return out
        self.done.append(text)
        rows = postgresql_message(b"D", b"Z\0\0\0\5I" * 3 + text) * 3 if text.startswith(b"select") else b""
        return rows + postgresql_message(b"C", text + b"\0")
