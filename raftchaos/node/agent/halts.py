"""Emergency stops (halts) that take effect without waiting for the replicated log.

A peer that learns of a halt reverts its own faults at once, stores the halt on disk, and broadcasts it. It also
proposes the halt to the replicated log as soon as there is a quorum.

The peer that receives the user's request broadcasts the halt without waiting for its own disk write, because another
peer may be able to store the halt sooner. A peer forgets a halt once the replicated state shows that the halt has been
*lifted*, that is, cancelled.
"""

import asyncio
import contextlib
import logging
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.client.messages.cluster import HaltResponse
from raftchaos.cluster.state.cluster_state import HaltRecord
from raftchaos.cluster.state_machine.commands import Halt, Resume, encode
from raftchaos.common import limits
from raftchaos.common.errors import Busy, Halted, NoQuorum, NotFound, OutcomeUnknown, RaftchaosError, UsageError
from raftchaos.common.identity.callers import CALLER, Caller, parse_forwarded_caller
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.records.record import PeerMessage, Text
from raftchaos.common.system.files import write_atomically
from raftchaos.common.system.threads import shielded
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event

MAX_LOCAL_HALTS: Final = 64
"""The maximum number of halts that a peer keeps on disk until they reach the Raft log."""
_RETRY_INTERVAL_SECONDS: Final = 0.5  # How often an uncommitted halt is broadcast and proposed again.
_DURABILITY_TIMEOUT_SECONDS: Final = 1.0  # How long a request waits for its halt to be committed or stored.
_RESERVE_FILE: Final = "halt.reserve"
_RESERVE_BYTES: Final = 16 * 1024  # Enough for several halts with the longest reason.

log = logging.getLogger(__name__)


def reserve_space_for_halts(data_dir: Path) -> None:
    """Create the file whose space lets a halt be stored on a full disk, unless it exists.

    This blocks. Raises `HostEnvironmentError` or `OSError`.
    """
    if not (data_dir / _RESERVE_FILE).exists():
        write_atomically(data_dir / _RESERVE_FILE, bytes(_RESERVE_BYTES))


class HaltMessage(PeerMessage, frozen=True):
    """A broadcast that orders its recipient to halt at once."""

    id: str
    reason: Text
    origin: Text
    """The name of the peer that received the user's request."""
    by: Any = None
    """The user or program that requested the halt.

    The field is untyped, so that a halt is obeyed even if another release encodes this value differently.
    """


class LocalHalts:
    """The halts that this peer obeys. All methods must be called on the event loop's thread."""

    def __init__(self, data_dir: Path, peer: PeerContext) -> None:
        """Load the stored halts. Raises `DataCorrupt` or `HostEnvironmentError` if they cannot be read."""
        self._file = data_dir / "halt.msgpack"
        self._peer = peer
        self._halts = self._read()
        self._request_ids: dict[str, str] = {}
        self._callers: dict[str, Caller | None] = {}  # Who requested each halt. This is not stored on disk.
        self._persisted_ids = set(self._halts)
        self._last_write_failed = False
        self._listeners: list[Callable[[], None]] = []
        self._wake = asyncio.Event()
        self._durability_changed = asyncio.Event()  # Set when a halt may have been committed or stored.
        peer.bus.register(HaltMessage, self._on_message)
        peer.log.on_applied(self._on_applied)
        peer.log.on_change(self._wake.set)

    # ---- Public interface

    @property
    def halted(self) -> bool:
        """Whether any halt is in force locally."""
        return bool(self._halts)

    @property
    def uncommitted(self) -> tuple[HaltRecord, ...]:
        """The halts that this peer obeys but that are not in the replicated state yet."""
        state = self._peer.state
        return tuple(halt for halt_id, halt in sorted(self._halts.items()) if halt_id not in state.halts)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for whenever a halt is added or removed."""
        self._listeners.append(callback)

    async def halt(self, reason: str, halt_id: str = "") -> HaltResponse:
        """Halt this peer at once, broadcast the halt, and wait briefly for it to become durable.

        Returns:
            The halt's ID, whether the halt is committed, and the names of the peers that were notified, including this
            one.

        Raises:
            UsageError: If `halt_id` is invalid.
        """
        effective_id = halt_id or uuid.uuid4().hex
        if not _is_valid_id(effective_id):
            raise UsageError(f"invalid halt id: expected 1 to {limits.MAX_TASK_ID_LENGTH} bytes of printable text")
        reason = reason.encode("utf-8", "replace").decode()  # A lone surrogate could not be stored or sent.
        if effective_id in self._peer.state.lifted_halts:
            return HaltResponse(effective_id, True, (self._peer.name,))  # A lifted halt counts as committed.
        halt = HaltRecord(
            effective_id, reason[: limits.MAX_REASON_LENGTH], self._peer.name, int(self._peer.clock.wall() * 1000)
        )
        self._obey(halt, CALLER.get())
        notified_peers = self._broadcast(effective_id)
        await self._wait_until_durable(effective_id)
        return HaltResponse(
            id=effective_id,
            committed=self._is_committed(effective_id),
            notified_peers=notified_peers,
            disk_full=(self._peer.name,) if self._peer.log.status().disk_full else (),
            unstored_at=(self._peer.name,) if self._last_write_failed else (),
        )

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        """Lift the given halts, or all halts if `halts` is None, and return the IDs of the lifted ones.

        Raises:
            NotFound: If a halt is unknown.
        """
        active_ids = {*self._peer.state.halts, *(halt.id for halt in self.uncommitted)}
        ids_to_lift = sorted(active_ids) if halts is None else sorted(set(halts))
        unknown_ids = [halt for halt in ids_to_lift if halt not in active_ids]
        if unknown_ids:
            raise NotFound(f"there is no halt {unknown_ids[0]!r}; in force: {', '.join(sorted(active_ids)) or 'none'}")
        outcome = await self._peer.write(Resume(ids_to_lift))
        lifted_ids: Sequence[str] = outcome.result["lifted"]
        return lifted_ids

    def raise_if_halted(self) -> None:
        """Raise `Halted` if a halt is in force here or in the replicated state."""
        if self.halted or self._peer.state.halted:
            raise Halted("the cluster is halted: no fault is injected until the halt is lifted")

    async def run(self) -> None:
        """Store new halts, and broadcast and propose the uncommitted ones, until cancelled."""
        while True:
            self._wake.clear()
            await self._persist()
            uncommitted_ids = [halt.id for halt in self.uncommitted]
            for halt_id in uncommitted_ids:
                self._broadcast(halt_id)
                await self._propose(halt_id)
            must_retry = uncommitted_ids or self._last_write_failed
            await wait_for_event(self._wake, _RETRY_INTERVAL_SECONDS if must_retry else None)

    # ---- Adding and lifting halts

    def _obey(self, halt: HaltRecord, caller: Caller | None) -> None:
        if halt.id in self._halts or halt.id in self._peer.state.lifted_halts:
            return
        if len(self._halts) >= MAX_LOCAL_HALTS:
            log.warning("ignored the halt %s: this peer already has %d halts", halt.id, len(self._halts))
            return
        log.warning("halted: %s (%s, from %s)", halt.reason or "no reason given", halt.id, halt.origin)
        self._halts[halt.id] = halt
        self._callers[halt.id] = caller
        self._notify()

    def _on_message(self, sender: str, message: HaltMessage) -> None:
        if _is_valid_id(message.id):
            reason = message.reason[: limits.MAX_REASON_LENGTH]
            origin = message.origin[: limits.MAX_NAME_LENGTH]
            halt = HaltRecord(message.id, reason, origin, int(self._peer.clock.wall() * 1000))
            # `message.by` is None if the sender has restarted and so no longer knows who requested the halt.
            self._obey(halt, parse_forwarded_caller(message.by))

    def _on_applied(self) -> None:
        self._durability_changed.set()
        state = self._peer.state
        lifted_ids = [halt_id for halt_id in self._halts if halt_id in state.lifted_halts]
        for halt_id in lifted_ids:
            del self._halts[halt_id]
            self._request_ids.pop(halt_id, None)
            self._callers.pop(halt_id, None)
        if lifted_ids:
            self._notify()

    def _notify(self) -> None:
        self._wake.set()
        for listener in self._listeners:
            listener()

    def _is_committed(self, halt_id: str) -> bool:
        state = self._peer.state
        return halt_id in state.halts or halt_id in state.lifted_halts

    # ---- Disk, broadcast and log

    def _read(self) -> dict[str, HaltRecord]:
        return {halt.id: halt for halt in read_record(self._file, formats.HALTS, list[HaltRecord]) or ()}

    async def _persist(self) -> None:
        """Write the current halts to disk if they have changed. Halts are obeyed even if the write fails."""
        if self._persisted_ids == set(self._halts):
            self._last_write_failed = False
            return
        halts = dict(self._halts)
        reserve = self._file.with_name(_RESERVE_FILE)
        write = asyncio.ensure_future(
            asyncio.to_thread(write_record, self._file, formats.HALTS, list(halts.values()), reserve=reserve)
        )
        try:
            await shielded(write)
        except asyncio.CancelledError:
            await asyncio.wait([write])
            raise
        except (RaftchaosError, OSError) as error:
            if not self._last_write_failed:
                log.error("cannot store this peer's halts for its next start: %s", error)
            self._last_write_failed = True
        else:
            self._last_write_failed = False
            self._persisted_ids = set(halts)
            self._durability_changed.set()

    def _broadcast(self, halt_id: str) -> tuple[str, ...]:
        """Send a halt to every reachable peer, and return their names together with this peer's."""
        halt = self._halts.get(halt_id)
        if halt is None:
            return (self._peer.name,)
        message = HaltMessage(halt.id, halt.reason, halt.origin, self._callers.get(halt_id))
        other_peers = ({*self._peer.state.nodes} | {*self._peer.log.status().quorum.voters}) - {self._peer.name}
        notified_peers = [name for name in sorted(other_peers) if self._peer.bus.send(name, message)]
        return tuple(sorted([self._peer.name, *notified_peers]))

    async def _propose(self, halt_id: str) -> None:
        halt = self._halts.get(halt_id)
        status = self._peer.log.status()
        if halt is None or not status.ready or not status.quorum.has_quorum:
            return
        request_id = self._request_ids.setdefault(halt_id, "") or self._peer.request_ids.next()
        self._request_ids[halt_id] = request_id
        try:
            outcome = await self._peer.log.propose(
                request_id, encode(Halt(halt.id, halt.reason, halt.origin), self._callers.get(halt_id))
            )
        except (NoQuorum, Busy, OutcomeUnknown) as error:
            log.debug("the halt %s is not in the replicated log yet: %s", halt_id, error)
            return
        if not outcome.result.get("ok"):
            self._request_ids.pop(halt_id, None)
            log.warning("the cluster refused the halt %s, but this peer still obeys it: %s", halt_id, outcome.result)

    async def _wait_until_durable(self, halt_id: str) -> None:
        """Wait until the halt would survive a crash, or until the timeout expires.

        With a quorum, this waits for the halt to be committed to the log. Without one, storing it on disk is enough.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DURABILITY_TIMEOUT_SECONDS):
                while not self._is_committed(halt_id) and (
                    self._peer.log.status().quorum.has_quorum or halt_id not in self._persisted_ids
                ):
                    self._durability_changed.clear()
                    await self._durability_changed.wait()


def _is_valid_id(text: str) -> bool:
    """Return whether the log accepts this halt ID. A halt with an invalid ID could never be lifted."""
    return text.isprintable() and 0 < len(text.encode()) <= limits.MAX_TASK_ID_LENGTH
