"""Request ids: never the same twice, not even of another start of the peer."""

from __future__ import annotations

from raftchaos.core.fsm.dedup import RequestIdGenerator, submission_request_id


def test_ids_of_all_starts_of_all_peers_differ() -> None:
    counters = [RequestIdGenerator(directory, incarnation) for directory in ("d1", "d2") for incarnation in (1, 2, 12)]
    ids = [counter.next() for counter in counters for _ in range(20)]
    assert len(set(ids)) == len(ids)
    assert ids[0] == "d1:1:1"


def test_the_submit_of_a_task_has_the_same_id_for_ever() -> None:
    assert submission_request_id("nightly-7") == "task:nightly-7"
