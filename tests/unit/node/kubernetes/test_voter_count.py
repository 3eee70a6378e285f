"""Tests of the number of voters that follows from the size of their StatefulSet."""

from raftchaos.node.kubernetes.voter_count import wanted_voters


def test_the_number_is_odd_and_between_three_and_seven() -> None:
    assert [wanted_voters(replicas) for replicas in range(1, 10)] == [3, 3, 3, 3, 5, 5, 7, 7, 7]
