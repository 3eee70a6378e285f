"""Whom a certificate names, read from a certificate that `ssl` has verified."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

SCHEME: Final = "raftchaos://"
ORGANIZATION: Final = "raftchaos"
"""Of a CA that raftchaos made, so that it signs for one cluster only."""
PEER: Final = "peer"
KINDS: Final = frozenset({PEER, "viewer", "operator", "admin"})


@dataclass(frozen=True, slots=True)
class Subject:
    """The holder of a certificate."""

    cluster: str
    """Id of the cluster; empty in a certificate of one's own CA."""
    kind: str
    """`peer`, or the role of a caller."""
    names: tuple[str, ...]
    """What it is called; several only in a certificate of one's own CA."""
    id: str = ""
    """Of a peer's data directory, or of the token by which a caller's certificate is listed; empty in a certificate of
    one's own CA."""

    @property
    def uri(self) -> str:
        """As the certificate has it. For subjects with one name."""
        return f"{SCHEME}{self.cluster}/{self.kind}/{self.names[0]}/{self.id}"


def parse(uri: str) -> Subject | None:
    """The subject of this URI; None if raftchaos did not make it."""
    if not uri.startswith(SCHEME):
        return None
    parts = uri.removeprefix(SCHEME).split("/")
    if len(parts) != 4 or not all(parts) or parts[1] not in KINDS:
        return None
    return Subject(parts[0], parts[1], (parts[2],), parts[3])


def subject_of(certificate: Mapping[str, Any] | None) -> Subject | None:
    """The subject of a verified certificate (`getpeercert()`); None if it names nobody.

    If it has a URI made by raftchaos, only that counts: a peer chooses its other names itself. With several such
    URIs it names nobody.
    """
    if not certificate:
        return None
    names = certificate.get("subjectAltName", ())
    uris = [value for kind, value in names if kind == "URI" and value.startswith(SCHEME)]
    if uris:
        return parse(uris[0]) if len(uris) == 1 else None
    hosts = tuple(value for kind, value in names if kind == "DNS")
    return Subject("", PEER, hosts) if hosts else None


def misnamed(subject: Subject | None, *, cluster: str, name: str, directory: str | None) -> str | None:
    """Why this holder of a certificate may not speak as that peer; None if it may. Without a `directory`: with any."""
    if subject is None or subject.kind != PEER:
        return "its certificate is not a peer's"
    if name not in subject.names:
        return f"its certificate is for {', '.join(subject.names[:3])}, but it claims to be {name}"
    if subject.cluster and subject.cluster != cluster:
        return "its certificate is for another cluster"
    if subject.id and directory not in (None, subject.id):
        return f"its certificate is for another data directory of {name}"
    return None
