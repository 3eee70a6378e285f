"""Halts that this peer obeys whether or not the log knows them.

A halt does not wait for the log: a peer that learns of one reverts its own faults at once, stores it on disk, tells the
others, and puts it into the log as soon as there is a quorum. The peer that receives the request tells the others
before its own disk has it: theirs may be faster. A halt is dropped when the state has it as lifted.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftchaos import limits
from raftchaos.agent.pauses import woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.callers import CALLER, Caller, known_caller
from raftchaos.core.commands import Halt, encode
from raftchaos.core.state import HaltRecord
from raftchaos.errors import Busy, NoQuorum, OutcomeUnknown, RaftchaosError, UsageError
from raftchaos.model.api.cluster import HaltAnswer
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record
from raftchaos.records.record import Message, Text
from raftchaos.subprocesses.shielded import shielded

_HALT_RETRY: Final = 0.5  # seconds until a halt that is not in the log is sent and proposed again
_HALT_KEPT_WAIT: Final = 1.0  # seconds that the answer to a halt waits for the log, or without a quorum for the disk

log = logging.getLogger(__name__)


class HaltMessage(Message, frozen=True):
    """Obey this halt at once."""

    id: str
    reason: Text
    origin: Text
    by: Any = None
    """Its caller. What another release says in it must not keep a peer from obeying."""


class LocalHalts:
    """The halts of this peer. `run` proposes and sends them; the rest may be called from the loop's thread."""

    def __init__(self, data_dir: Path, peer: ThisPeer) -> None:
        """Reads what the last start remembered. Raises `DataCorrupt`, `MachineUnusable`."""
        self._file = data_dir / "halt.msgpack"
        self._peer = peer
        self._halts = self._read()
        self._requests: dict[str, str] = {}
        self._callers: dict[str, Caller | None] = {}  # who asked for a halt, as far as this start knows
        self._written = set(self._halts)
        self._listeners: list[Callable[[], None]] = []
        self._wake = asyncio.Event()
        self._kept = asyncio.Event()  # more halts are in the log, or in the file
        peer.mailbox.register(HaltMessage, self._on_message)
        peer.log.on_applied(self._on_applied)
        peer.log.on_change(self._wake.set)

    # ---- for the rest of the peer

    @property
    def halted(self) -> bool:
        """Whether this peer obeys a halt of its own."""
        return bool(self._halts)

    @property
    def unlogged(self) -> tuple[HaltRecord, ...]:
        """The halts that this peer obeys although the state does not hold them yet."""
        state = self._peer.state
        return tuple(halt for key, halt in sorted(self._halts.items()) if key not in state.halts)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call this when halts are added or removed."""
        self._listeners.append(callback)

    async def halt(self, reason: str, halt_id: str = "") -> HaltAnswer:
        """Halt: revert here at once, tell every reachable peer, and log it, as far as that is possible within
        `_HALT_KEPT_WAIT`; without a quorum it is stored here. Raises `UsageError` if the id is invalid."""
        key = halt_id or uuid.uuid4().hex
        if not _is_id(key):
            raise UsageError(f"invalid halt id: expected 1 to {limits.TASK_ID} bytes of printable text")
        reason = reason.encode("utf-8", "replace").decode()  # half a surrogate pair cannot be written down or sent
        if key in self._peer.state.lifted:
            return HaltAnswer(key, True, (self._peer.name,))
        halt = HaltRecord(key, reason[: limits.REASON], self._peer.name, int(self._peer.clock.wall() * 1000))
        self._obey(halt, CALLER.get())
        told = self._tell(key)
        await self._wait_kept(key)
        return HaltAnswer(key, self._logged(key), told)

    async def run(self) -> None:
        """Store new halts, then send and propose those that are not in the log, until cancelled."""
        while True:
            self._wake.clear()
            await self._persist()
            unlogged = [halt.id for halt in self.unlogged]
            for key in unlogged:
                self._tell(key)
                await self._propose(key)
            await woken(self._wake, _HALT_RETRY if unlogged else None)

    # ---- how halts come and go

    def _obey(self, halt: HaltRecord, caller: Caller | None) -> None:
        if halt.id in self._halts or halt.id in self._peer.state.lifted:
            return
        if len(self._halts) >= limits.HALTS_LOCAL:
            log.warning("ignored the halt %s: this peer already has %d", halt.id, len(self._halts))
            return
        log.warning("halted: %s (%s, from %s)", halt.reason or "no reason given", halt.id, halt.origin)
        self._halts[halt.id] = halt
        self._callers[halt.id] = caller
        self._changed()

    def _on_message(self, sender: str, message: HaltMessage) -> None:
        if _is_id(message.id):
            reason, origin = message.reason[: limits.REASON], message.origin[: limits.NAME]
            halt = HaltRecord(message.id, reason, origin, int(self._peer.clock.wall() * 1000))
            self._obey(halt, known_caller(message.by))  # a peer that has restarted since does not know who asked

    def _on_applied(self) -> None:
        self._kept.set()
        state = self._peer.state
        lifted = [key for key in self._halts if key in state.lifted]
        for key in lifted:
            del self._halts[key]
            self._requests.pop(key, None)
            self._callers.pop(key, None)
        if lifted:
            self._changed()

    def _changed(self) -> None:
        self._wake.set()
        for listener in self._listeners:
            listener()

    def _logged(self, key: str) -> bool:
        state = self._peer.state
        return key in state.halts or key in state.lifted

    # ---- disk, peers, log

    def _read(self) -> dict[str, HaltRecord]:
        return {halt.id: halt for halt in read_record(self._file, formats.HALTS, list[HaltRecord]) or ()}

    async def _persist(self) -> None:
        """Bring the file up to date. The halt is obeyed even if the disk cannot be written."""
        if self._written == set(self._halts):
            return
        halts = dict(self._halts)
        work = asyncio.ensure_future(asyncio.to_thread(write_record, self._file, formats.HALTS, list(halts.values())))
        try:
            await shielded(work)
        except asyncio.CancelledError:
            await asyncio.wait([work])
            raise
        except (RaftchaosError, OSError) as error:
            log.error("cannot store this peer's halts for its next start: %s", error)
        else:
            self._written = set(halts)
            self._kept.set()

    def _tell(self, key: str) -> tuple[str, ...]:
        """Send a halt to every reachable peer; returns their names, this one included."""
        halt = self._halts.get(key)
        if halt is None:
            return (self._peer.name,)
        message = HaltMessage(halt.id, halt.reason, halt.origin, self._callers.get(key))
        others = ({*self._peer.state.nodes} | {*self._peer.log.status().quorum.voters}) - {self._peer.name}
        told = [name for name in sorted(others) if self._peer.mailbox.send(name, message)]
        return tuple(sorted([self._peer.name, *told]))

    async def _propose(self, key: str) -> None:
        halt = self._halts.get(key)
        status = self._peer.log.status()
        if halt is None or not status.ready or not status.quorum.has_quorum:
            return
        request_id = self._requests.setdefault(key, "") or self._peer.request_ids.next()
        self._requests[key] = request_id
        try:
            outcome = await self._peer.log.propose(
                request_id, encode(Halt(halt.id, halt.reason, halt.origin), self._callers.get(key))
            )
        except (NoQuorum, Busy, OutcomeUnknown) as error:
            log.debug("the halt %s is not logged yet: %s", key, error)
            return
        if not outcome.result.get("ok"):
            self._requests.pop(key, None)
            log.warning("the cluster refused the halt %s, this peer still obeys it: %s", key, outcome.result)

    async def _wait_kept(self, key: str) -> None:
        """Wait until the halt would survive this peer: in the log, or without a quorum in the file."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_HALT_KEPT_WAIT):
                while not self._logged(key) and (self._peer.log.status().quorum.has_quorum or key not in self._written):
                    self._kept.clear()
                    await self._kept.wait()


def _is_id(text: str) -> bool:
    """Whether the log accepts this halt id: a halt with a refused one could never be lifted."""
    return text.isprintable() and 0 < len(text.encode()) <= limits.TASK_ID
