"""Tests that request IDs are unique, even across restarts of a peer."""

from raftchaos.cluster.state.dedup import RequestIdGenerator, submission_request_id


def test_ids_are_unique_across_peers_and_incarnations() -> None:
    counters = [RequestIdGenerator(directory, incarnation) for directory in ("d1", "d2") for incarnation in (1, 2, 12)]
    ids = [counter.next() for counter in counters for _ in range(20)]
    assert len(set(ids)) == len(ids)
    assert ids[0] == "d1:1:1"


def test_the_request_id_of_a_submission_depends_only_on_the_task_id() -> None:
    assert submission_request_id("nightly-7") == "task:nightly-7"
