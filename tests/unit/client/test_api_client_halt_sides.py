"""Tests of the choice of the peers that confirm a halt."""

from raftchaos.client.api_client import _one_peer_per_side
from raftchaos.client.messages.cluster import HaltResponse


def test_a_cut_off_observer_is_asked_although_the_leader_takes_it_for_notified() -> None:
    responses = {
        "leader": HaltResponse("h", committed=True, notified_peers=("a", "b", "c", "d")),
        "observer": HaltResponse("h", committed=True, notified_peers=("a", "b")),
        "cut-off observer": HaltResponse("h", committed=False, notified_peers=("d",)),
    }
    assert _one_peer_per_side(responses) == ["leader", "cut-off observer"]
