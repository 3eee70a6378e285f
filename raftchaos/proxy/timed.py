"""Times the commands or queries of one connection by their names, for a protocol whose answers come in order."""

from __future__ import annotations

from collections import deque

from raftchaos import limits
from raftchaos.core.measures.operations import REST
from raftchaos.proxy.counts import Counts


class Timed:
    """A follower says `asked` for each request that will be answered, and `answered` when the answer is complete,
    before it is sent on. It counts when the client gets it, so delays of faults are part of its time."""

    __slots__ = ("_leaving", "counts", "now", "open")

    def __init__(self) -> None:
        self.counts: Counts | None = None
        """Those of its proxy."""
        self.now = 0.0
        """When the data came that the follower reads."""
        self.open: deque[tuple[str, float, int]] = deque()
        """Requests without an answer, oldest first: their name, when they came, and how many they are."""
        self._leaving: deque[tuple[str, float, bool, float]] = deque()  # name, when asked, failed, when answered

    def asked(self, name: str) -> None:
        """The client has sent a request. `name` must hold no value; "" is one that has an answer, but does not count.
        Beyond `limits.PROXY_PIPELINE` open ones, requests share the time of the last, and lose a name that differs."""
        if len(self.open) < limits.PROXY_PIPELINE:
            self.open.append((name, self.now, 1))
        else:
            last, began, count = self.open.pop()
            self.open.append((name if name == last else REST, began, count + 1))

    def answered(self, *, failed: bool) -> None:
        """The oldest open request has its answer; `failed`: that is an error. Harmless if none is open."""
        if not self.open:
            return
        name, began, count = self.open.popleft()
        if count > 1:
            self.open.appendleft((name, began, count - 1))
        if name:
            if len(self._leaving) >= limits.PROXY_PIPELINE:
                self.sent(self.now, everything=False)
            self._leaving.append((name, began, failed, self.now))

    def sent(self, now: float, *, everything: bool) -> None:
        """The client gets bytes: `everything` that the server has said so far, or else the answers that came first."""
        leaving = self._leaving
        first = leaving[0][3] if leaving else 0.0
        while leaving and (everything or leaving[0][3] == first):
            name, began, failed, _ = leaving.popleft()
            if self.counts is not None:
                self.counts.operated(name, now - began, failed=failed)

    def drop(self) -> None:
        """The connection is over: what the client still waits for has failed."""
        lost = [(name, 1) for name, *_ in self._leaving] + [(name, count) for name, _, count in self.open]
        self._leaving.clear()
        self.open.clear()
        for name, count in lost:
            if name and self.counts is not None:
                self.counts.abandoned(name, count)
