"""Redis, alone, in a cluster or behind sentinels: the records of a book are a list, whose key is its name."""

from __future__ import annotations

import contextlib
from typing import Any, Final

from raftchaos import limits
from raftchaos.probes.ledgers.store import KEPT, Line, Refusal, Spoken, number_in

_PORT, _SENTINEL_PORT = 6379, 26379
_PAGE: Final = 10_000  # records that are read at once


class Redis(Spoken):
    """As usual clients do, it asks a sentinel only when it connects, and follows MOVED."""

    _moved: tuple[str, int] | None = None

    async def write(self, number: int) -> int:
        await self._do(("RPUSH", self.book, number), ("EXPIRE", self.book, KEPT))
        return 0

    async def read(self, last: int) -> list[int]:
        found: list[int] = []
        while len(found) <= 2 * limits.LEDGER_WRITES:
            page = await self._do(("LRANGE", self.book, len(found), len(found) + _PAGE - 1))
            if not isinstance(page, list):
                raise Refusal("it answers LRANGE with no list")
            found += (number_in(one or b"0") for one in page)
            if len(page) < _PAGE:
                return found
        raise Refusal(f"its list has more than {2 * limits.LEDGER_WRITES} records")

    async def _do(self, command: tuple[Any, ...], *more: tuple[Any, ...]) -> Any:
        try:
            async with self.kept() as line:
                return await _ask(line, command, *more)
        except Refusal as error:
            if not str(error).startswith("MOVED "):
                raise
            host, _, port = str(error).split()[-1].rpartition(":")
            self._moved = host or self.parts.hostname or "", int(port)
        async with self.kept() as line:
            return await _ask(line, command, *more)

    async def begin(self, lines: contextlib.ExitStack) -> Line:
        host, port = self.parts.hostname or "", self.parts.port or _PORT
        if self.parts.scheme == "redis+sentinel":
            host, port = await self._primary(host, self.parts.port or _SENTINEL_PORT)
        moved, self._moved = self._moved, None  # if that one is gone, the first one tells its successor
        line = await self.connect(*(moved or (host, port)), lines)
        self._moved = self._moved or moved
        if self.parts.scheme == "rediss":
            await line.writer.start_tls(await self.trust(), server_hostname=host)
        if self.password:
            await self._log_in(line)
        if self.parts.scheme != "redis+sentinel" and self.path.strip("0"):
            await _ask(line, ("SELECT", self.path))
        return line

    async def _log_in(self, line: Line) -> None:
        await _ask(line, ("AUTH", *filter(None, [self.user]), self.password))

    async def _primary(self, host: str, port: int) -> tuple[str, int]:
        with contextlib.ExitStack() as lines:
            sentinel = await self.connect(host, port, lines)
            question = "SENTINEL", "get-master-addr-by-name", self.path
            try:
                answer = await _ask(sentinel, question)
            except Refusal as error:  # one that needs no password would refuse it
                if not (self.password and str(error).startswith("NOAUTH")):
                    raise
                await self._log_in(sentinel)
                answer = await _ask(sentinel, question)
            match answer:
                case [bytes(name), bytes(number)]:
                    return name.decode(), int(number)
        raise Refusal(f"the sentinel knows no primary of the name {self.path}")


async def _ask(line: Line, *commands: tuple[Any, ...]) -> Any:
    """Send these together; returns the answer to the first. Raises Refusal if that is an error."""
    for command in commands:
        words = [str(word).encode() for word in command]
        line.writer.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in words))
    first = await _answer(line)
    for _ in commands[1:]:
        with contextlib.suppress(Refusal):  # the write is confirmed all the same
            await _answer(line)
    return first


async def _answer(line: Line, *, inner: bool = False) -> Any:
    head = await line.reader.readline()
    if not head.endswith(b"\r\n"):
        raise ConnectionError("the connection ended without an answer")
    kind, text = head[:1], head[1:-2]
    if kind in b"+:" and not inner:
        return text
    if kind == b"-":
        raise Refusal(text.decode(errors="replace"))
    if kind in b"$*" and text == b"-1":
        return None
    if kind == b"$" and text.isdigit() and len(text) < 4:
        return (await line.take(int(text) + 2))[:-2]
    if kind == b"*" and text.isdigit() and int(text) <= _PAGE and not inner:
        return [await _answer(line, inner=True) for _ in range(int(text))]
    raise Refusal("it does not answer as Redis does")
