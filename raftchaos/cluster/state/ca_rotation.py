"""What the replicated state says about the keys of the certificate authorities (CAs), and about their rotation.

A CA is *exposed* once a node has been removed that may have its key. `raftchaos.common.identity` has the design.
"""

from collections.abc import Iterable

from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.registry import Node, NodeStatus


def may_have_ca_key(access: Access, name: str) -> bool:
    """Return whether the key of one of the cluster's CAs may be on the disk of the node with this name."""
    if not access.authorities:
        return False
    identity = access.identities.get(name)
    if identity is None:
        return True  # Only the founder was never admitted.
    if identity.may_have_ca_key is None:
        return bool(identity.issuer)  # It has reported only with a release before 0.6.0, or it is new.
    return identity.may_have_ca_key


def nodes_without_trust(access: Access, nodes: Iterable[Node], fingerprint: str) -> list[str]:
    """Return the sorted names of the nodes that must still come to trust a CA before it may sign."""
    return [
        name
        for name in _awaited_nodes(access, nodes, fingerprint)
        if name not in access.identities or fingerprint not in access.identities[name].trusted_fingerprints
    ]


def nodes_with_old_certificate(access: Access, nodes: Iterable[Node]) -> list[str]:
    """Return the sorted names of the nodes that need a certificate of the signer before earlier CAs may be dropped."""
    return [
        name
        for name in _awaited_nodes(access, nodes, access.signer)
        if name not in access.identities or access.identities[name].issuer != access.signer
    ]


def _awaited_nodes(access: Access, nodes: Iterable[Node], fingerprint: str) -> list[str]:
    """Return the nodes for which the rotation to a CA waits. A failed one can catch up with a cross-signed CA later."""
    is_cross_signed = access.authorities[fingerprint].is_cross_signed
    names = []
    for node in nodes:
        has_known_key = node.name in access.identities and bool(access.identities[node.name].key_hash)
        if not (is_cross_signed and has_known_key and node.status is NodeStatus.FAILED):
            names.append(node.name)
    return sorted(names)
