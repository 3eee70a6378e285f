"""The keys and certificates of one peer: made when it founds a cluster, asked for when it joins, renewed in time."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from cryptography import x509

from raftchaos.address import is_wildcard, parse_address
from raftchaos.clock import Clock
from raftchaos.config import PeerSettings
from raftchaos.errors import DataCorrupt, MachineUnusable, Refused
from raftchaos.identity.certificates import (
    Authority,
    Validity,
    check_chain,
    cluster_of,
    fingerprint_of,
    pem_of,
    request_for,
    split,
    validity,
)
from raftchaos.identity.key_folder import KeyFolder
from raftchaos.identity.private import check_private
from raftchaos.identity.subjects import PEER, Subject
from raftchaos.identity.tls import Contexts
from raftchaos.identity.tokens import JoinToken
from raftchaos.peer.joining import join_token

LOGGER = logging.getLogger(__name__)
RENEWALS_APART: Final = 60.0


class PeerIdentity:
    """What a secure peer has. `contexts` is there once it has a certificate."""

    contexts: Contexts
    valid: Validity
    """When its certificate is valid."""
    fingerprint: str
    """Of its certificate's CA, by which a joiner recognizes the cluster."""

    def __init__(
        self, settings: PeerSettings, directory: Path, directory_id: str, clock: Clock, offered: str = ""
    ) -> None:
        """`offered` is the text of a join token, if there is one. Raises MachineUnusable if others may read
        the keys."""
        self._settings, self._clock = settings, clock
        self.name, self.directory_id = settings.name, directory_id
        self.cluster = ""
        self._offered = offered
        self.own_ca = settings.tls_cert is not None
        self._content_until = 0.0  # by CLOCK_BOOTTIME
        self.folder = KeyFolder(directory)
        if settings.tls_key is not None:
            check_private(settings.tls_key)

    @property
    def hosts(self) -> list[str]:
        """The names and addresses at which other programs may reach this peer."""
        found = [self._settings.advertise] if self._settings.advertise else []
        for address in (self._settings.listen, self._settings.raft_listen):
            host, _ = parse_address(address, what="an address")
            if not is_wildcard(host):
                found.append(host)
        return list(dict.fromkeys([*found, "localhost", "127.0.0.1"]))

    def now(self) -> float:
        """The wall clock in seconds."""
        return self._clock.wall()

    def join_token(self) -> JoinToken | None:
        """The token that this start was given, if any. Raises UsageError, and MachineUnusable if others may
        read the file."""
        return join_token(self._settings.token_file, self._offered)

    # ---- starting

    def found(self, cluster: str) -> None:
        """Make the CA of a cluster that begins with this peer, and this peer's certificate."""
        self.cluster = cluster
        if not self.own_ca:
            authority = Authority.create(cluster)
            self.folder.write_authority(authority)
            self._sign_own(authority)
            self.folder.write_authorities([authority.certificate])  # last: now all is there
        self.reload()

    def request(self) -> str:
        """A certificate request (PEM), always for the same key, by which the cluster recognizes this peer."""
        return request_for(self.folder.key(), self.name).decode()

    def joined(self, cluster: str, chain: str, authorities: str) -> None:
        """Use the cluster's answer to the join. Raises Refused if the certificate is not for this peer."""
        self.cluster = cluster
        if not self.own_ca:
            trusted = split(authorities.encode(), "the answer to the join")
            self.check(chain, trusted)
            self.folder.write_authorities(trusted)
            self.folder.write_peer(chain.encode())
        self.reload()

    def resume(self, cluster: str) -> None:
        """Continue after a restart. A peer that has the CA key signs itself a new certificate if that is due.

        Raises MachineUnusable if it has none, or one of the user's own CA that is not valid now.
        """
        self.cluster = cluster
        if not self.own_ca:
            self._check_member()
        self.reload()
        wrong = self.valid.problem(self.now(), self.name) if self.own_ca else None
        if wrong:
            raise MachineUnusable(wrong, hint="correct the clock, or replace the certificate if the clock is right")

    def _check_member(self) -> None:
        certificate, trusted = self.folder.certificate(), self.folder.authorities()
        # Others may not trust the newest CA yet, but they trust that of the last certificate.
        authority = self.signer(self.folder.issuer()) or self.signer()
        if not trusted or (certificate is None and authority is None):
            raise MachineUnusable(
                f"found no certificate in {self.folder.path}: the peer ran with --insecure, or files were deleted",
                hint="restore the folder, or start the peer with --insecure again; `raftchaos backup` and `restore` "
                "turn its data into a secure cluster",
            )
        if not any(cluster_of(each) == self.cluster for each in trusted):
            self.found(self.cluster)  # it continues alone as another cluster, whose CA nobody else has
            return
        if certificate is not None:
            self._check_own()
        if authority is not None and (certificate is None or validity(certificate).renewal_due(self.now())):
            self._sign_own(authority)

    def _check_own(self) -> None:
        """Raises DataCorrupt if the certificate is not for this peer, or its CA's signature does not match. Others
        would refuse it without a helpful reason."""
        chain = self.folder.peer.read_text("latin-1")
        try:
            self.check(chain, split(chain.encode(), str(self.folder.peer))[1:])
        except Refused as error:
            raise DataCorrupt(f"{self.folder.peer} is damaged: {error}") from None

    def _look(self) -> None:
        """Cache what is asked every second."""
        self.valid = validity(self.certificate)
        self.fingerprint = self._find_fingerprint()
        self._trusts = [] if self.own_ca else [fingerprint_of(one) for one in self.folder.authorities()]
        self._changed_at = self._times()

    def _times(self) -> list[float]:
        own = (self._settings.tls_cert, self._settings.tls_key, self._settings.tls_ca)
        return [file.stat().st_mtime for file in own if file is not None]

    def reload_changed(self) -> None:
        """Reload the files of the user's own CA if they were replaced. Raises MachineUnusable, OSError."""
        if self._times() != self._changed_at:
            self.reload()
            LOGGER.info("now uses the new certificates")

    def own_authorities(self) -> bytes:
        """The user's own CAs (PEM); empty if the cluster has its own."""
        return self._trusted() if self.own_ca else b""

    def _trusted(self) -> bytes:
        if self._settings.tls_ca is not None:
            return _read(self._settings.tls_ca)
        return b"".join(map(pem_of, self.folder.authorities()))

    # ---- later

    @property
    def certificate(self) -> x509.Certificate:
        """This peer's own."""
        if self._settings.tls_cert is not None:
            return split(_read(self._settings.tls_cert), str(self._settings.tls_cert))[0]
        found = self.folder.certificate()
        if found is None:
            raise DataCorrupt(f"{self.folder.peer} is missing")
        return found

    def _find_fingerprint(self) -> str:
        if self.own_ca:
            return fingerprint_of(split(self._trusted(), str(self._settings.tls_ca))[-1])
        return self.folder.issuer() or ""

    def signer(self, fingerprint: str | None = None) -> Authority | None:
        """The CA with this fingerprint (default: the newest whose key is here); None if its key is not here."""
        for certificate in reversed(self.folder.authorities()):
            if not fingerprint or fingerprint == fingerprint_of(certificate):
                authority = self.folder.authority(certificate)
                if authority is not None or fingerprint:
                    return authority
        return None

    def sign(self, authority: Authority, request: str, name: str, directory: str, hosts: Sequence[str]) -> str:
        """A certificate (PEM, with the CA's) for another peer."""
        subject = Subject(self.cluster, PEER, (name,), directory)
        seconds = self._settings.certificate_seconds
        return authority.sign(request.encode(), subject, hosts=hosts, now=self.now(), seconds=seconds).decode()

    def renew(self, authority: Authority) -> None:
        """Sign a new certificate for this peer and use it."""
        self._sign_own(authority)
        self.reload()

    def take(self, chain: str) -> None:
        """Use a certificate that another peer has signed. Raises Refused if it is not for this peer and its key, or not
        signed by a trusted CA."""
        self.check(chain, self.folder.authorities())
        self.folder.write_peer(chain.encode())
        self._content_until = self._clock.boot() + RENEWALS_APART
        self.reload()

    def check(self, chain: str, trusted: Sequence[x509.Certificate]) -> None:
        """Raises Refused if a chain (PEM) is not for this peer and its key, or not signed by one of these CAs."""
        subject = Subject(self.cluster, PEER, (self.name,), self.directory_id)
        check_chain(chain, subject, self.folder.key().public_key(), trusted)

    def trusts(self, certificates: Mapping[str, str]) -> bool:
        """Whether it trusts exactly these CAs (PEM by fingerprint)."""
        return self._trusts == list(certificates)

    def trust(self, certificates: Mapping[str, str]) -> bool:
        """Trust exactly these CAs (PEM by fingerprint); True if that was new."""
        if self.trusts(certificates):
            return False
        self.folder.write_authorities([split(pem.encode(), "a CA")[0] for pem in certificates.values()])
        self.reload()
        return True

    def reload(self) -> None:
        """Use the files for new connections. Ports and connections hold the contexts, which stay the same objects."""
        if hasattr(self, "contexts"):
            self.contexts.replace(self._trusted())
        else:
            chain = self._settings.tls_cert or self.folder.peer
            self.contexts = Contexts(self._trusted(), chain, self._settings.tls_key, wall=self._clock.wall)
        self._look()

    def renewal_due(self) -> bool:
        """Whether this peer's certificate should be replaced. Not right after it was: then this clock and that of the
        signing peer differ by days, and a new one would be no better."""
        return self._clock.boot() >= self._content_until and self.valid.renewal_due(self.now())

    def _sign_own(self, authority: Authority) -> None:
        chain = self.sign(authority, self.request(), self.name, self.directory_id, self.hosts)
        self.folder.write_peer(chain.encode())
        days = self._settings.certificate_seconds / 86_400
        LOGGER.info("signed a certificate for %s, valid for %.3g days", self.name, days)


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise MachineUnusable(f"{path} cannot be read: {error.strerror}", hint="check the path") from None
