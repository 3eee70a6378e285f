"""Decides between two processes that claim one data directory, as when a snapshot of a running host is booted.

The *incumbent* has the current connection, and the *rival* has just sent its hello. Usually the rival is the same peer
after a crash, and the incumbent's connection is dead. To find out, the incumbent gets a probe. A directory is locked by
its process, so a reply proves that there are two directories.

The registered process keeps the connection for as long as it answers a probe. A process that started later is then told
to exit. It marks its directory, because a service manager would otherwise restart it until it hits a moment in which
the original is down. One that started earlier was replaced while it was cut off. It keeps running without a vote, and
takes its place back when the other falls silent.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftchaos.common import limits
from raftchaos.raft.transport.handshake import HandshakeRefused, PeerIdentity, Refusal

PROBE_TIMEOUT: Final = limits.NODE_FAILURE_TIMEOUT
"""The silence after which an incumbent gives way. Between voters, its connection is closed sooner."""
_MAX_RIVALS: Final = 16


class RegisteredProcess(NamedTuple):
    """The latest start of a member that the replicated state records."""

    incarnation: int
    address: str


@dataclass(slots=True)
class _Probe:
    number: int
    sent_at: float
    is_answered: bool = False


class Incumbent:
    """The process at the other end of a connection, and the probes that it was sent because of its rivals."""

    def __init__(self, identity: PeerIdentity, send: Callable[[dict[str, Any]], object]) -> None:
        self.identity = identity
        self._send = send
        self._probes: dict[int, _Probe] = {}  # By the rival's incarnation.
        self._last_number = 0

    def check_rival(self, rival: PeerIdentity, registered: RegisteredProcess | None, now: float) -> None:
        """Raise `HandshakeRefused` unless a peer with the incumbent's name may take over its connection."""
        incumbent = self.identity
        is_rival = rival.directory_id == incumbent.directory_id and rival.incarnation != incumbent.incarnation
        if not is_rival or _precedence(rival, registered) > _precedence(incumbent, registered):
            return
        probe = self._probes.get(rival.incarnation) or self._send_probe(rival, now)
        if probe.is_answered:
            # A process that has never registered may itself be the copy, so it must not end its rival.
            is_established = registered is not None and registered.incarnation == incumbent.incarnation
            raise HandshakeRefused(
                Refusal(
                    f"{incumbent.name} already runs at {incumbent.address}, with the same data directory or a copy",
                    is_duplicate=is_established and incumbent.incarnation < rival.incarnation,
                )
            )
        if now - probe.sent_at < PROBE_TIMEOUT:
            raise HandshakeRefused(f"another process of {incumbent.name} is still connected, and may be alive")

    def on_reply(self, number: int) -> None:
        """Note that the incumbent has answered a probe, and so has run since the start of that probe's rival."""
        for probe in self._probes.values():
            probe.is_answered = probe.is_answered or probe.number == number

    def _send_probe(self, rival: PeerIdentity, now: float) -> _Probe:
        if len(self._probes) >= _MAX_RIVALS:
            del self._probes[next(iter(self._probes))]
        self._last_number += 1
        probe = self._probes[rival.incarnation] = _Probe(self._last_number, now)
        self._send({"type": "liveness_probe", "number": probe.number})
        return probe


def _precedence(process: PeerIdentity, registered: RegisteredProcess | None) -> tuple[bool, bool, int]:
    """Rank the registered process first, then one at the registered address, and then the one that started earlier."""
    is_registered = registered is not None and process.incarnation == registered.incarnation
    is_at_registered_address = registered is not None and process.address == registered.address
    return is_registered, is_at_registered_address, -process.incarnation
