"""Keeps a peer's certificates valid while it runs: trusts the CAs that the cluster trusts, fetches their keys as a
voter, renews in time, reports to the cluster what it has, and as the leader completes the replacement of a CA."""

from __future__ import annotations

import asyncio
import functools
import logging
from typing import Final

from raftchaos.agent.pauses import woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.commands import Command, DropAuthority, ReportIdentity, SignWith, TrustAuthority
from raftchaos.errors import RaftchaosError
from raftchaos.identity.certificates import Authority, cluster_of, key_bytes, pem_of, split
from raftchaos.peer.identity import PeerIdentity
from raftchaos.records.record import Message, Texts

LOGGER = logging.getLogger(__name__)
TICK: Final = 1.0  # how often it looks, whatever happens


class AskKey(Message, frozen=True):
    """A voter wants the key of this CA."""

    fingerprint: str


class Key(Message, frozen=True):
    """The key of a CA, PEM."""

    fingerprint: str
    key: str


class AskCertificate(Message, frozen=True):
    """A member wants a new certificate for the key of this request (PEM)."""

    request: str
    hosts: Texts


class Certificate(Message, frozen=True):
    """The certificate with that of its CA, PEM."""

    chain: str


@functools.lru_cache(maxsize=8)  # it is asked every second
def _cluster_of(certificate: str) -> str | None:
    return cluster_of(split(certificate.encode())[0])


class IdentityKeeper:
    """One for each secure peer. `run` until cancelled."""

    def __init__(self, identity: PeerIdentity, peer: ThisPeer) -> None:
        self._identity, self._peer = identity, peer
        self._wake = asyncio.Event()
        self._asks = False
        self._answered = ""
        self._problem: str | None = None
        self._tidied = False
        identity.contexts.revoked = lambda directory: directory in peer.state.access.revoked
        peer.mailbox.register(AskKey, self._on_ask_key)
        peer.mailbox.register(Key, self._on_key)
        peer.mailbox.register(AskCertificate, self._on_ask_certificate)
        peer.mailbox.register(Certificate, self._on_certificate)
        peer.log.on_applied(self._wake.set)

    async def run(self) -> None:
        """Look whenever something was applied, and every second."""
        while True:
            self._wake.clear()
            try:
                await self._look()
            except Exception as error:  # noqa: BLE001 - certificates last for days: no reason to end a peer now
                self._tell(str(error) or type(error).__name__, None if _usual(error) else error)
            else:
                self._tell(None)
            rested = self._peer.clock.boot() + TICK / 10
            await woken(self._wake, TICK)
            await asyncio.sleep(max(0.0, rested - self._peer.clock.boot()))  # one check for many commands

    def _tell(self, problem: str | None, unusual: BaseException | None = None) -> None:
        """Log a problem, once."""
        if problem and problem != self._problem:
            told = "a problem with this peer's certificates: %s"
            LOGGER.warning(told, problem, exc_info=unusual)
        self._problem = problem

    async def _look(self) -> None:
        if self._identity.own_ca:
            await asyncio.to_thread(self._identity.reload_changed)
            return
        if not self._peer.log.status().ready:
            # The state is older than the files, so they stay as they are.
            if self._identity.renewal_due():
                await self._renew(self._identity.fingerprint)
            return
        access = self._peer.state.access
        if not self._ours():
            await self._found()
            return
        trusted = {key: one.certificate for key, one in access.authorities.items()}
        if not self._identity.trusts(trusted) and await asyncio.to_thread(self._identity.trust, trusted):
            LOGGER.info("trusts the CAs %s", ", ".join(key[:16] for key in trusted))
        if not self._tidied:  # keys of a CA that was never completed before the last start
            self._identity.folder.keep_keys(self._identity.folder.authorities())
            self._tidied = True
        lacking = self._fetch_keys(list(trusted))
        if self._identity.renewal_due() or self._identity.fingerprint != access.signer:
            await self._renew(access.signer)
        await self._report(lacking)
        if self._peer.log.status().leader_ready and len(trusted) > 1:
            await self._rotate()

    # ---- the first CA

    def _ours(self) -> bool:
        """Whether the state knows a CA of this cluster."""
        authorities = self._peer.state.access.authorities
        return any(_cluster_of(one.certificate) == self._identity.cluster for one in authorities.values())

    async def _found(self) -> None:
        """The peer that made the CA tells the others of it once it leads."""
        authority = self._identity.signer()
        if authority is not None and self._peer.log.status().leader_ready:
            certificate = pem_of(authority.certificate).decode()
            await self._propose(TrustAuthority(authority.fingerprint, certificate, only=True))

    # ---- keys of CAs: for voters only, over Raft connections only

    def _fetch_keys(self, trusted: list[str]) -> list[str]:
        """Ask for the keys that this peer should have and lacks; returns their fingerprints."""
        if self._identity.name not in self._peer.log.status().quorum.voters:
            self._identity.folder.keep_keys()
            return []
        lacking = [fingerprint for fingerprint in trusted if self._identity.signer(fingerprint) is None]
        for fingerprint in lacking:
            self._ask_others(AskKey(fingerprint))
        return lacking

    def _ask_others(self, message: Message) -> None:
        for name in self._peer.log.status().quorum.reachable:
            if name != self._identity.name:
                self._peer.mailbox.send(name, message)

    def _on_ask_key(self, sender: str, asked: AskKey) -> None:
        if sender not in self._peer.log.status().quorum.voters or self._identity.own_ca:
            LOGGER.warning("%s asks for the CA's key, but is not a voter: refused", sender)
            return
        authority = self._identity.signer(asked.fingerprint)
        if authority is not None:
            self._peer.mailbox.send(sender, Key(authority.fingerprint, key_bytes(authority.key).decode()))

    def _on_key(self, sender: str, told: Key) -> None:
        fingerprint = told.fingerprint
        known = self._peer.state.access.authorities.get(fingerprint)
        if known is None or self._identity.own_ca or self._identity.signer(fingerprint) is not None:
            return
        try:
            certificate = split(known.certificate.encode())[0]
            authority = Authority.load(certificate, told.key.encode(), f"the answer of {sender}")
            self._identity.folder.write_authority(authority)
        except RaftchaosError as error:
            LOGGER.warning("cannot use the CA's key from %s: %s", sender, error)
            return
        LOGGER.info("received the key of the CA %s from %s", fingerprint[:16], sender)
        self._wake.set()

    # ---- the peer's own certificate

    async def _renew(self, signer: str) -> None:
        authority = self._identity.signer(signer)
        if authority is not None:
            await asyncio.to_thread(self._identity.renew, authority)
        elif self._answered:
            chain, self._answered = self._answered, ""
            await asyncio.to_thread(self._identity.take, chain)
            LOGGER.info("received a new certificate")
        else:
            self._asks = True
            self._ask_others(AskCertificate(self._identity.request(), tuple(self._identity.hosts)))

    def _on_ask_certificate(self, sender: str, asked: AskCertificate) -> None:
        """A member asks for its own certificate: the connection says who it is, not the request."""
        node = self._peer.state.nodes.get(sender)
        authority = self._identity.signer(self._peer.state.access.signer)
        if node is None or authority is None or self._identity.own_ca:
            return
        try:
            chain = self._identity.sign(authority, asked.request, sender, node.directory, asked.hosts)
        except RaftchaosError as error:
            LOGGER.warning("cannot sign a certificate for %s: %s", sender, error)
            return
        self._peer.mailbox.send(sender, Certificate(chain))

    def _on_certificate(self, sender: str, told: Certificate) -> None:
        """Several peers may answer, and late: the first certificate for this peer counts."""
        if not self._asks:
            return
        try:
            self._identity.check(told.chain, self._identity.folder.authorities())
        except RaftchaosError as error:
            LOGGER.warning("cannot use the certificate from %s: %s", sender, error)
            return
        self._asks, self._answered = False, told.chain
        self._wake.set()

    async def _report(self, lacking: list[str]) -> None:
        state, name = self._peer.state, self._identity.name
        known = state.access.identities.get(name)
        # A CA may sign once every voter has its key too: it must not be lost with the peer that made it.
        trusts = sorted(one for one in state.access.authorities if one not in lacking)
        issuer = self._identity.fingerprint
        same = known is not None and (list(known.trusts), known.issuer) == (trusts, issuer)
        if self._peer.node is not None and not same:
            await self._propose(ReportIdentity(name, self._peer.incarnation, trusts, issuer))

    # ---- the replacement of a CA

    async def _rotate(self) -> None:
        state = self._peer.state
        access = state.access
        newest, known = list(access.authorities)[-1], [access.identities.get(name) for name in state.nodes]
        if access.signer != newest:
            trusted = all(one is not None and newest in one.trusts for one in known)
            if trusted and self._identity.signer(newest) is not None:
                await self._propose(SignWith(newest))
        elif all(one is not None and one.issuer == newest for one in known):
            for old in [key for key in access.authorities if key != newest]:
                await self._propose(DropAuthority(old))

    async def _propose(self, command: Command) -> None:
        outcome = await self._peer.propose(command)
        if not outcome.result.get("ok"):
            LOGGER.debug("%s was declined: %s", command.kind, outcome.result.get("error"))


def _usual(error: Exception) -> bool:
    return isinstance(error, RaftchaosError | OSError)
