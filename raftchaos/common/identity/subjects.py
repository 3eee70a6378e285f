"""The subject of a certificate: the peer or caller (API client) that a verified certificate identifies.

A certificate is issued either by a CA that raftchaos created, or by an *external CA*, which the user provides.

A CA that raftchaos created names the holder in one URI, a subject alternative name that the signer writes:

    raftchaos://CLUSTER/peer/NAME/DIRECTORY    a peer with this data directory
    raftchaos://CLUSTER/ROLE/NAME/TOKEN        a caller with a role (viewer, operator or admin) and a token's ID

With an external CA, every DNS name in a peer's certificate is a name of that peer. Such a certificate names no cluster,
so the CA must serve only this one.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

SCHEME: Final = "raftchaos://"
ORGANIZATION: Final = "raftchaos"
"""The organization name in each CA that raftchaos creates. Such a CA issues certificates for only one cluster."""
PEER: Final = "peer"
SUBJECT_KINDS: Final = frozenset({PEER, "viewer", "operator", "admin"})


@dataclass(frozen=True, slots=True)
class Subject:
    """The holder of a certificate."""

    cluster: str
    """The ID of the cluster, or empty if an external CA issued the certificate."""
    kind: str
    """Either `peer` or the role of a caller."""
    names: tuple[str, ...]
    """The holder's names. There can be several only if an external CA issued the certificate."""
    id: str = ""
    """The ID of a peer's data directory or of a caller's token, or empty if an external CA issued the certificate."""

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

    The subject comes from the certificate's raftchaos URI. A certificate with several such URIs has no valid subject.
    DNS names are used only if there is no such URI, because a peer can choose the DNS names in its own certificate.
    """
    if not certificate:
        return None
    alternative_names = certificate.get("subjectAltName", ())
    uris = [value for kind, value in alternative_names if kind == "URI" and value.startswith(SCHEME)]
    if uris:
        return parse_subject_uri(uris[0]) if len(uris) == 1 else None
    hosts = tuple(value for kind, value in alternative_names if kind == "DNS")
    return Subject("", PEER, hosts) if hosts else None


def peer_mismatch(subject: Subject | None, *, cluster: str, name: str, directory: str | None) -> str | None:
    """Return the reason why a subject may not act as the given peer, or None if it may.

    The reason is part of a message, in which "it" refers to the peer that presented the certificate.

    Args:
        directory: The ID of the peer's data directory, or None to accept any ID.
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
