"""Tests of the name of the peer on a Kubernetes node."""

from raftchaos.common.node_selection import peer_name_of
from raftchaos.common.schema.names import is_name

LONGEST_NAME = ".".join(["a" * 63, "b" * 63, "c" * 63, "d" * 61])


def test_a_name_that_fits_only_loses_its_dots() -> None:
    assert peer_name_of("ip-10-0-1-2.ec2.internal") == "ip-10-0-1-2-ec2-internal"
    assert peer_name_of("a" * 63) == "a" * 63


def test_long_names_that_differ_only_at_their_end_give_different_valid_names() -> None:
    names = {peer_name_of(LONGEST_NAME[:length]) for length in (65, 66, 252, 253)}
    assert len(names) == 4
    assert all(map(is_name, names))
