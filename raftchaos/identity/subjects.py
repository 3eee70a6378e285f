"""The subject of a certificate: the peer or caller (API client) that a verified certificate identifies."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

SCHEME: Final = "raftchaos://"
ORGANIZATION: Final = "raftchaos"
"""The organization name of the CAs that raftchaos creates. Such a CA signs for only one cluster."""
PEER: Final = "peer"
SUBJECT_KINDS: Final = frozenset({PEER, "viewer", "operator", "admin"})


@dataclass(frozen=True, slots=True)
class Subject:
    """The holder of a certificate."""

    cluster: str
    """The id of the cluster, or empty if the user's own CA issued the certificate."""
    kind: str
    """Either `peer` or the role of a caller."""
    names: tuple[str, ...]
    """The holder's names. There can be several only if the user's own CA issued the certificate."""
    id: str = ""
    """The ID of a peer's data directory or of a caller's token, or empty if the user's own CA issued the certificate.
    """

    @property
    def uri(self) -> str:
        """The URI that represents this subject in a certificate. The subject must have a single name."""
        return f"{SCHEME}{self.cluster}/{self.kind}/{self.names[0]}/{self.id}"


def parse_subject_uri(uri: str) -> Subject | None:
    """Parse a subject URI, or return None if it does not have the format that raftchaos writes."""
    if not uri.startswith(SCHEME):
        return None
    parts = uri.removeprefix(SCHEME).split("/")
    if len(parts) != 4 or not all(parts):
        return None
    cluster, kind, name, holder_id = parts
    return Subject(cluster, kind, (name,), holder_id) if kind in SUBJECT_KINDS else None


def subject_of(certificate: Mapping[str, Any] | None) -> Subject | None:
    """Return the subject of a verified certificate from `getpeercert()`, or None if it has no valid subject.

    A raftchaos URI takes precedence over DNS names, because a peer can choose its own DNS names. A certificate with
    several raftchaos URIs has no valid subject.
    """
    if not certificate:
        return None
    names = certificate.get("subjectAltName", ())
    uris = [value for kind, value in names if kind == "URI" and value.startswith(SCHEME)]
    if uris:
        return parse_subject_uri(uris[0]) if len(uris) == 1 else None
    hosts = tuple(value for kind, value in names if kind == "DNS")
    return Subject("", PEER, hosts) if hosts else None


def peer_mismatch(subject: Subject | None, *, cluster: str, name: str, directory: str | None) -> str | None:
    """Return why a subject may not act as the given peer, or None if it may.

    In the returned text, "it" is the peer that presented the certificate. If `directory` is None, any data directory ID
    is accepted.
    """
    if subject is None or subject.kind != PEER:
        return "its certificate is not a peer certificate"
    if name not in subject.names:
        return f"its certificate is for {', '.join(subject.names[:3])}, but it claims to be {name}"
    if subject.cluster and subject.cluster != cluster:
        return "its certificate is for another cluster"
    if subject.id and directory not in (None, subject.id):
        return f"its certificate is for another data directory of {name}"
    return None
