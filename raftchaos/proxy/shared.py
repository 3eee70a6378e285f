"""What the processes that serve one proxy know together, in memory that main makes and hands to each of them.

A `Seat` is one process's view of the proxy: which connections are open, and whose turn it is to accept. A
`SharedLedger` is its view of one fault. Every cell is a float of 8 bytes, which is written as a whole.
"""

from __future__ import annotations

import fcntl
import hashlib
import logging
import math
import mmap
import os
import time
import weakref
from collections import deque
from collections.abc import Hashable, MutableSequence
from typing import Final, Self, cast

from raftchaos import limits
from raftchaos.errors import MachineUnusable, UsageError
from raftchaos.proxy.ledger import NUMBERS, Ledger

_SIZE: Final = 4 * 1024 * 1024  # only the pages that are used take memory
_LOCK_WAIT: Final = 0.25  # seconds after which whoever holds the lock is taken to be frozen
_LOCK_TRIES: Final = 20  # at once, before sleeping: it is held for microseconds
_LOCK_SLEEP: Final = 0.0001

_TURN: Final = 0.25  # seconds that a turn at accepting lasts, if its process is killed or frozen in it
_PATIENCE: Final = 0.005  # seconds that a connection is left to processes that have fewer

# The cells of a proxy: the end of the last turn, three for each process, then a row of its connections for each.
_DOOR: Final = 0
_OPEN: Final = 1
_SLOTS: Final = _OPEN + limits.PROXY_WORKERS
_CAME: Final = _SLOTS + limits.PROXY_WORKERS
_ROWS: Final = _CAME + limits.PROXY_WORKERS

# The cells of a fault, after its own numbers. The line has a byte for each connection: which process has it.
_NEXT, _ROUND, _FIRST, _LENGTH, _HELD = range(NUMBERS, NUMBERS + 5)
_TABLE: Final = _HELD + limits.PROXY_WORKERS
_SETS, _WAYS = 8192, 8  # a key has one of the places of its set: three cells, with its hash, last use and number
_LINE: Final = 8 * (_TABLE + 3 * _SETS * _WAYS)

log = logging.getLogger("raftchaos.proxy")


class Memory:
    """A file that exists only in memory, and only while a process has it. As a context manager it is a lock between
    processes, which the kernel releases when its holder dies."""

    def __init__(self, fd: int) -> None:
        """Takes over the file descriptor. Raises UsageError if it is of another kind of file."""
        self._fd = fd
        self._frozen = False  # the lock was not to be had last time
        self._close = weakref.finalize(self, os.close, fd)
        if os.fstat(fd).st_size != _SIZE:
            raise UsageError(f"found {os.fstat(fd).st_size} bytes of shared memory, expected {_SIZE}")

    @classmethod
    def new(cls) -> Self:
        """Full of zeros. Raises MachineUnusable."""
        try:
            with open(os.memfd_create("raftchaos-proxy"), "wb") as file:
                file.truncate(_SIZE)
                return cls(os.dup(file.fileno()))
        except OSError as error:
            raise MachineUnusable(f"the proxy processes cannot share memory: {error}") from None

    def fileno(self) -> int:
        """Its file descriptor, which stays its own."""
        return self._fd

    def close(self) -> None:
        """Give it up now, and not only when nobody refers to it any more. Idempotent."""
        self._close()

    def mapped(self) -> tuple[mmap.mmap, MutableSequence[float]]:
        """Its bytes, and the same as cells."""
        data = mmap.mmap(self._fd, _SIZE)
        return data, cast(MutableSequence[float], memoryview(data).cast("d"))

    def __enter__(self) -> None:
        """A frozen holder must not keep this process from ending faults, so it goes on without the lock then."""
        tries, end = 0, math.inf
        while True:
            try:
                fcntl.lockf(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError:
                if self._frozen:
                    return
            else:
                self._frozen = False
                return
            tries += 1
            if tries > _LOCK_TRIES:
                end = min(end, time.monotonic() + _LOCK_WAIT)
                time.sleep(_LOCK_SLEEP)
                if time.monotonic() > end:
                    log.warning("a proxy process is frozen; until it continues, the others may count a request wrongly")
                    self._frozen = True

    def __exit__(self, *_: object) -> None:
        fcntl.lockf(self._fd, fcntl.LOCK_UN)


class Seat:
    """This process as `number`, from 0, of the `count` that serve a proxy. Instants are CLOCK_BOOTTIME seconds."""

    def __init__(self, memory: Memory, number: int, count: int) -> None:
        self.number, self.count = number, count
        self.accepting = False
        """It is its turn."""
        self._lock = memory
        self._cells = memory.mapped()[1]
        self._row = _ROWS + number * limits.PROXY_CONNECTIONS
        self._slots: dict[Hashable, int] = {}
        self._free: list[int] = []
        self._leaving_since = -1.0  # a connection to the others
        self._cells[_OPEN + number] = self._cells[_SLOTS + number] = 0  # of the process that it replaces

    def take_turn(self, now: float, waiting: int) -> int:
        """How many of the connections that wait it accepts now: as many as even out those that are open. Unless that is
        0, nobody else accepts until `end_turn`, so faults meet connections in the order in which they came."""
        cells = self._cells
        with self._lock:
            if now < cells[_DOOR]:
                return 0
            share = math.ceil((sum(cells[_OPEN : _OPEN + self.count]) + waiting) / self.count) - len(self._slots)
            if share <= 0:
                if self._leaving_since <= cells[_DOOR]:  # somebody has had a turn since
                    self._leaving_since = now
                if now - self._leaving_since < _PATIENCE:
                    return 0
                share = waiting
            cells[_DOOR] = now + _TURN
        self.accepting = True
        return share

    def end_turn(self, now: float) -> None:
        """Faults have met the connections that it has accepted."""
        self.accepting = False
        self._cells[_DOOR] = now

    def opened(self, connection: Hashable, now: float) -> None:
        """It has one more."""
        slot = self._free.pop() if self._free else len(self._slots)
        if slot < limits.PROXY_CONNECTIONS:
            self._slots[connection] = slot
            self._cells[self._row + slot] = now
            self._cells[_SLOTS + self.number] = len(self._slots) + len(self._free)
            self._cells[_OPEN + self.number] = len(self._slots)

    def closed(self, connection: Hashable) -> None:
        """It has one fewer."""
        if (slot := self._slots.pop(connection, None)) is not None:
            self._free.append(slot)
            self._cells[self._row + slot] = 0
            self._cells[_OPEN + self.number] = len(self._slots)

    @property
    def open(self) -> int:
        """How many it has."""
        return len(self._slots)

    def line(self) -> bytes:
        """For each open connection of the proxy, oldest first, the number of the process that has it."""
        found: list[tuple[float, int]] = []
        for number in range(self.count):
            row = _ROWS + number * limits.PROXY_CONNECTIONS
            found += ((at, number) for at in self._cells[row : row + int(self._cells[_SLOTS + number])] if at)
        return bytes(number for _, number in sorted(found))

    def came(self, own: int) -> int:
        """How many connections have come to all processes, as they have last said, if `own` came to this one."""
        self._cells[_CAME + self.number] = own
        return int(sum(self._cells[_CAME : _CAME + self.count]))


class SharedLedger(Ledger):
    """The ledger of a fault that is in several processes."""

    def __init__(self, memory: Memory, seat: Seat) -> None:
        super().__init__()
        self.lock = memory
        self._data, self._cells = memory.mapped()
        self.numbers = self._cells[:NUMBERS]
        self._seat = seat
        self._round = 0.0  # the last line-up that this process has had its part of
        self._reserved: deque[int] = deque()

    def of(self, key: str, new: float) -> MutableSequence[float]:
        """See Ledger. One that is new takes the place of the least recently used of its set."""
        cells = self._cells
        name = 1 + int.from_bytes(hashlib.blake2b(key.encode(errors="replace"), digest_size=6).digest())
        first = _TABLE + name % _SETS * 3 * _WAYS
        places = range(first, first + 3 * _WAYS, 3)
        for place in places:
            if cells[place] == name:
                break
        else:
            place = min(places, key=lambda place: cells[place + 1])
            cells[place + 2], cells[place] = new, name
        cells[place + 1] = time.monotonic()
        return cells[place + 2 : place + 3]

    def line_up(self) -> None:
        """See Ledger. The first process that gets here gives positions to the connections of all."""
        cells = self._cells
        self.hold(0)  # the process that this one replaces holds nothing any more
        with self.lock:
            if cells[_ROUND] == self._round:
                line = self._seat.line()
                self._data[_LINE : _LINE + len(line)] = line
                cells[_FIRST], cells[_LENGTH] = cells[_NEXT], len(line)
                cells[_NEXT] += len(line)
                cells[_ROUND] += 1
            self._round = cells[_ROUND]
            everybody = enumerate(self._data[_LINE : _LINE + int(cells[_LENGTH])], int(cells[_FIRST]))
        own = [position for position, number in everybody if number == self._seat.number]
        self._reserved = deque(own[: self._seat.open])

    def position(self) -> int:
        """See Ledger."""
        if self._reserved:
            return self._reserved.popleft()
        with self.lock:
            self._cells[_NEXT] += 1
            return int(self._cells[_NEXT]) - 1

    def hold(self, count: int) -> None:
        """See Ledger."""
        super().hold(count)
        self._cells[_HELD + self._seat.number] = super().held()

    def held(self) -> int:
        """See Ledger."""
        return int(sum(self._cells[_HELD : _HELD + self._seat.count]))
