"""Tests of the settings of a peer in Kubernetes."""

from raftchaos.common.node_selection import NODE_LABEL, peer_name_of
from raftchaos.node.config import peer_settings


def test_an_observer_names_itself_after_its_node() -> None:
    node = ".".join(["a" * 63, "b" * 63, "c" * 63, "d" * 61])
    flags = {"observer": True, "kubernetes-auth": True, "join": "voters:7480", "data-dir": "/data"}
    settings = peer_settings({**flags, "label": (f"{NODE_LABEL}={node}",)})
    assert (settings.name, settings.label) == (peer_name_of(node), {NODE_LABEL: node})
