"""Commands and replies of Redis' protocol (RESP), and a fake server that speaks it."""

COMMAND_DENIED = b"-NOPERM this user has no permissions to run the 'command' command\r\n"


def redis_command(*words: str) -> bytes:
    """Return a command, encoded as an array of bulk strings."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word.encode()) for word in words)


class FakeRedisServer:
    """A server with transactions that numbers its replies, so that no two are equal."""

    def __init__(self) -> None:
        self.read = 0
        self.count = 0
        self.queued: list[bytes] | None = None

    def answer(self, sent: bytes) -> bytes:
        """Return the replies to the complete commands that have arrived since the last call."""
        out = b""
        while (parsed := _parse_command(sent, self.read)) is not None:
            self.read, words = parsed
            out += self._execute(words)
        return out

    def _execute(self, words: list[str]) -> bytes:
        match words[0]:
            case "COMMAND":
                return COMMAND_DENIED
            case "MULTI":
                self.queued = []
                return b"+OK\r\n"
            case "DISCARD":
                self.queued = None
                return b"+OK\r\n"
            case "EXEC":
                queued = self.queued or []
                self.queued = None
                return b"*%d\r\n" % len(queued) + b"".join(queued)
        self.count += 1
        value = b"%s-%d" % (words[-1][:20].encode(), self.count)
        answer = b"$%d\r\n%s\r\n" % (len(value), value)
        if self.queued is None:
            return answer
        self.queued.append(answer)
        return b"+QUEUED\r\n"


def _parse_command(sent: bytes, offset: int) -> tuple[int, list[str]] | None:
    """Return the end and the words of the command at the offset, or None if it is incomplete."""
    parts = sent[offset:].split(b"\r\n")
    count = int(parts[0][1:] or 0) if len(parts) > 1 else -1
    if count < 0 or len(parts) < 2 * count + 2:
        return None
    length = sum(len(part) + 2 for part in parts[: 2 * count + 1])
    return offset + length, [part.decode() for part in parts[2 : 2 * count + 1 : 2]]


def split_redis_replies(received: bytes) -> list[bytes]:
    """Split received bytes into replies. The array that EXEC returns counts as one."""
    replies = []
    lines = received.split(b"\r\n")[:-1]
    while lines:
        line = lines.pop(0)
        elements = 0
        reply = line
        if line.startswith(b"*"):
            elements = int(line[1:])
        elif line.startswith(b"$"):
            reply = lines.pop(0)
        for _ in range(elements):
            lines.pop(0)
            reply += b" " + lines.pop(0)
        replies.append(reply)
    return replies
