"""Membership changes: any peer takes the request, the leader makes the changes, one after the other.

A join is answered as soon as the leader has written the new peer's name and data directory into the registry. The
leader then brings the new peer up to date and lets it vote, or observe if it asked for that or enough peers already
vote. A new peer that does not become a member in time asks again, so nothing is lost with a leader that fails in
between. A removal and a promotion are answered once they are done. A removal goes before a running join, which may wait
for a peer that never comes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import OrderedDict
from typing import Any, Final, Literal, NamedTuple

from raftchaos import limits
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.callers import CALLER, known_caller
from raftchaos.core.commands import AdmitNode, RemoveNode
from raftchaos.core.interfaces import ReplicaStatus
from raftchaos.core.services import no_quorum_hint, no_quorum_message
from raftchaos.errors import (
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    UsageError,
    error_of_code,
)
from raftchaos.model.api.cluster import JoinBody, Quorum
from raftchaos.model.roles import Role
from raftchaos.records.record import Message

_PROMOTION_TIMEOUT: Final = 5.0  # an observer has nearly all of the log, and other changes wait for its promotion
_MEMBERSHIP_QUEUE: Final = 64  # joins and removals that wait for the leader
_MEMBERSHIP_RETRY: Final = 1.0  # between two requests for the same change: the leader may have changed
_REMOVAL_LEFT: Final = limits.MEMBERSHIP_TIMEOUT + 5.0  # seconds after which the leader finishes a half-done removal

LOGGER = logging.getLogger(__name__)


class Wish(Message, frozen=True):
    """Somebody wants the leader to change the members."""

    request: str
    what: Literal["join", "observe", "promote", "remove"]
    name: str
    directory: str = ""
    """Of the peer that joins, or is to be removed; empty stands for any."""
    raft_address: str = ""
    api_address: str = ""
    key: str = ""
    """See `AdmitNode`."""
    by: Any = None
    """Its caller."""


class Granted(Message, frozen=True):
    """The leader's answer: the change is made, or the error that says why not."""

    request: str
    code: str = ""
    """Empty if it is made."""
    error: str = ""
    hint: str = ""


class _Newcomer(NamedTuple):
    address: str
    """Its Raft address."""
    observes: bool
    """It asked not to vote."""


class Membership:
    """Both sides of a change: the peer that takes the request, and the leader that makes it. One object a peer."""

    def __init__(self, peer: ThisPeer) -> None:
        self._peer = peer
        self._waiting: dict[str, asyncio.Future[Granted]] = {}
        self._asked: asyncio.Queue[tuple[str, Wish]] = asyncio.Queue(_MEMBERSHIP_QUEUE)
        self._joining: OrderedDict[str, _Newcomer] = OrderedDict()  # peers that are joining, by name
        self._served: OrderedDict[str, Granted | None] = OrderedDict()  # request ids, and their answers
        self._wake = asyncio.Event()
        self._turn = asyncio.Lock()  # held during a change of the members
        self._adding: asyncio.Task[None] | None = None
        peer.mailbox.register(Wish, self._on_wish)
        peer.mailbox.register(Granted, self._on_answer)

    # ---- the peer that is asked ---------------------------------------------------------------------------------

    async def join(self, body: JoinBody, key: str | None) -> None:
        """Have the leader add this peer, whose public key has the hash `key`. Raises Conflict if another data directory
        has its name, NoQuorum."""
        what: Literal["observe", "join"] = "observe" if body.observer else "join"
        places = body.directory, body.raft_address, body.api_address
        await self._ask(Wish(self._peer.request_ids.next(), what, body.name, *places, key or "", CALLER.get()))

    async def promote(self, name: str) -> None:
        """Have the leader let this observer vote. Raises NotFound, Refused, NoQuorum."""
        await self._ask(Wish(self._peer.request_ids.next(), "promote", name, by=CALLER.get()))

    async def remove(self, name: str) -> None:
        """Have the leader remove the peer that has this name now. Raises NotFound, Refused, NoQuorum."""
        known = self._peer.state.nodes.get(name)
        directory = "" if known is None else known.directory
        try:
            await self._ask(Wish(self._peer.request_ids.next(), "remove", name, directory, by=CALLER.get()))
        except NotFound:
            if known is None:
                raise
            # It is gone: the leader removed it, and was lost before it answered.

    async def _ask(self, wish: Wish) -> None:
        """Ask the current leader, repeatedly, until one answers: a leader that already has the request ignores the
        repetition or answers again, a new one continues it."""
        if not wish.name.isprintable():
            raise UsageError("the name contains unprintable characters")
        answered: asyncio.Future[Granted] = asyncio.get_running_loop().create_future()
        self._waiting[wish.request] = answered
        try:
            async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT):
                while not answered.done():
                    leader = self._peer.log.status().leader
                    if leader is not None:
                        self._peer.mailbox.send(leader, wish)
                    await asyncio.wait([answered], timeout=_MEMBERSHIP_RETRY)
        except TimeoutError:
            status = self._peer.log.status()
            if not status.quorum.has_quorum:
                raise NoQuorum(no_quorum_message(status), hint=no_quorum_hint(status)) from None
            raise OutcomeUnknown(f"the leader did not answer within {limits.MEMBERSHIP_TIMEOUT:.0f} s") from None
        finally:
            del self._waiting[wish.request]
        answer = answered.result()
        if answer.code:
            raise error_of_code(answer.code, answer.error, hint=answer.hint or None)

    def _on_answer(self, sender: str, answer: Granted) -> None:
        answered = self._waiting.get(answer.request)
        if answered is not None and not answered.done():
            answered.set_result(answer)

    # ---- the leader ---------------------------------------------------------------------------------------------

    def _on_wish(self, sender: str, wish: Wish) -> None:
        if wish.request in self._served:
            answer = self._served[wish.request]
            if answer is not None:
                self._peer.mailbox.send(sender, answer)
            return
        try:
            self._asked.put_nowait((sender, wish))
        except asyncio.QueueFull:
            return  # the peer that asked repeats the request
        self._served[wish.request] = None
        while len(self._served) > _MEMBERSHIP_QUEUE * 4:
            self._served.popitem(last=False)

    async def run(self) -> None:
        """Make the requested changes, one after the other, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._serve())
            group.create_task(self._let_in())
            group.create_task(self._finish_removals())

    async def _serve(self) -> None:
        while True:
            sender, wish = await self._asked.get()
            before, answer = self._peer.log.status(), Granted(wish.request)
            CALLER.set(known_caller(wish.by))
            try:
                if not before.leader_ready:
                    raise NoQuorum("this peer does not lead")
                await self._do(wish)
            except RaftchaosError as error:
                now = self._peer.log.status()
                if not now.leader_ready or now.term != before.term:
                    # Not a leader's verdict: the peer that asked asks the next leader, which continues from here.
                    self._served.pop(wish.request, None)
                    continue
                answer = Granted(wish.request, error.spec.code, error.message, str(error.hint))
            self._served[wish.request] = answer
            self._peer.mailbox.send(sender, answer)

    async def _do(self, wish: Wish) -> None:
        if wish.what == "promote":
            await self._promote(wish.name)
        elif wish.what == "remove":
            await self._remove(wish.name, wish.directory)
        else:
            await self._admit(wish)

    async def _admit(self, wish: Wish) -> None:
        name, address = wish.name, wish.raft_address
        members = _members(self._peer.log.status())
        if name in members and name not in self._peer.state.nodes:
            # It may have voted; a peer with another data directory must not speak for it.
            raise Refused(
                f"{name} is being removed, but is still a member",
                hint=f"run `raftchaos node remove {name}` again, then join",
            )
        await self._peer.write(AdmitNode(name, wish.directory, address, wish.api_address, wish.key))
        if name not in members:
            self._joining[name] = _Newcomer(address, wish.what == "observe")
            self._wake.set()
        elif wish.key or _is_admin():  # a join token alone moves no member elsewhere
            self._peer.log.set_address(name, address)

    async def _promote(self, name: str) -> None:
        node, status = self._peer.state.nodes.get(name), self._peer.log.status()
        if node is None:
            raise self._unknown(name)
        if name in status.quorum.voters:
            return
        if name not in _members(status):
            raise Refused(
                f"{name} is not a member yet", hint="wait until `raftchaos node list` shows it as an observer"
            )
        async with self._turn:
            await self._peer.log.add_voter(name, node.raft_address, timeout=_PROMOTION_TIMEOUT)

    def _unknown(self, name: str) -> NotFound:
        known = ", ".join(sorted(self._peer.state.nodes))
        return NotFound(f"there is no node {name!r}; the nodes are {known or 'none'}")

    async def _remove(self, name: str, directory: str) -> None:
        """Remove the peer with this name and data directory; "" stands for any directory."""
        known, status = self._peer.state.nodes.get(name), self._peer.log.status()
        newcomer = known is not None and directory not in ("", known.directory)
        if newcomer or (known is None and name not in _members(status)):
            raise self._unknown(name)
        if name in status.quorum.voters:
            _check_rest(name, status.quorum)  # before the registry drops it, so that no removal stops half-way
        if self._adding is not None:
            self._adding.cancel()
        async with self._turn:
            if known is not None:
                await self._peer.write(RemoveNode(name, known.directory))
            self._joining.pop(name, None)
            if name in _members(self._peer.log.status()):
                await self._peer.log.remove_member(name, timeout=limits.MEMBERSHIP_TIMEOUT)

    async def _finish_removals(self) -> None:
        """Finish the removal of members that the registry no longer has: the leader, and the peer that asked, were lost
        in between. Such a voter would still count for majorities, unseen. New peers are not meant: they are in the
        registry first, and a founder registers as soon as it leads.
        """
        loop = asyncio.get_running_loop()
        since: dict[str, float] = {}
        while True:
            await asyncio.sleep(_MEMBERSHIP_RETRY)
            status, nodes = self._peer.log.status(), self._peer.state.nodes
            unknown = [name for name in _members(status) if name not in nodes] if status.leader_ready else []
            since = {name: since.get(name, loop.time()) for name in unknown}
            for name in unknown:
                if loop.time() - since[name] >= _REMOVAL_LEFT and len(_members(status)) > 1:
                    LOGGER.warning("%s is no longer a node, but still a member: finishing its removal", name)
                    with contextlib.suppress(RaftchaosError):  # it is tried again at the next look
                        await self._remove(name, "")

    async def _let_in(self) -> None:
        while True:
            if not self._joining:
                self._wake.clear()
                await self._wake.wait()
            name, newcomer = self._joining.popitem(last=False)
            async with self._turn:
                if name in self._peer.state.nodes and self._peer.log.status().leader_ready:
                    await self._add(name, newcomer)

    async def _add(self, name: str, newcomer: _Newcomer) -> None:
        """Bring a peer up to date and make it a member: a voter, unless it wants to observe or enough others vote.

        A removal may interrupt this; it is repeated afterwards.
        """
        observes = newcomer.observes or len(self._peer.log.status().quorum.voters) >= limits.VOTERS
        add = self._peer.log.add_observer if observes else self._peer.log.add_voter
        adding = asyncio.create_task(add(name, newcomer.address, timeout=limits.MEMBERSHIP_TIMEOUT))
        self._adding = adding
        try:
            await asyncio.wait([adding])
        finally:
            adding.cancel()
            self._adding = None
        if adding.cancelled():
            self._joining.setdefault(name, newcomer)
            return
        try:
            adding.result()
        except (RaftchaosError, TimeoutError) as error:
            told = "%s at %s could not join: %s; it must ask again"
            LOGGER.warning(told, name, newcomer.address, error)


def _members(status: ReplicaStatus) -> tuple[str, ...]:
    return (*status.quorum.voters, *status.observers)


def _check_rest(name: str, quorum: Quorum) -> None:
    """Raises Refused if the voters would have no quorum without this one."""
    rest = [voter for voter in quorum.voters if voter != name]
    if not rest:
        raise Refused(f"{name} is the last voter and cannot be removed", hint="stop the peer instead")
    there, needed = sum(voter in quorum.reachable for voter in rest), len(rest) // 2 + 1
    if there < needed:
        raise Refused(
            f"without {name} only {there} of {len(rest)} voters would be reachable, {needed} are needed",
            hint="start the other peers first, or remove one that is down",
        )


def _is_admin() -> bool:
    caller = CALLER.get()
    return caller is None or caller.allows(Role.ADMIN)
