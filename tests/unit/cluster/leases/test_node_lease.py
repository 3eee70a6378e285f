"""Tests of the node's side of a lease: its validity, its renewal, and the finality of its expiry."""

import pytest

from raftchaos.cluster.leases.node_lease import MAX_OPEN_PINGS, MAX_PENDING_PONGS, UNCHANGED, LeaseChange, NodeLease
from raftchaos.common import limits

LEASE_SECONDS = limits.LEASE_SECONDS


def renewed_at(lease: NodeLease, sent: float, arrives: float, commit_index: int = 0) -> LeaseChange:
    return lease.on_pong(lease.ping(sent), commit_index, arrives)


def test_there_is_no_lease_before_the_first_pong() -> None:
    lease = NodeLease()
    assert not lease.is_valid(100.0)
    assert lease.epoch == 0
    assert lease.check(100.0) == UNCHANGED


def test_a_lease_is_measured_from_when_its_ping_was_sent() -> None:
    lease = NodeLease()
    assert renewed_at(lease, 100.0, 100.4) == LeaseChange(renewed=True)
    assert (lease.end, lease.epoch) == (100.0 + LEASE_SECONDS, 1)
    assert lease.is_valid(100.0 + LEASE_SECONDS - 0.001)
    assert not lease.is_valid(100.0 + LEASE_SECONDS)


def test_renewals_keep_the_epoch_and_move_the_end() -> None:
    lease = NodeLease()
    for step in range(20):
        assert renewed_at(lease, 100 + 0.5 * step, 100.1 + 0.5 * step).renewed
    assert (lease.end, lease.epoch) == (109.5 + LEASE_SECONDS, 1)


def test_the_pong_of_an_older_ping_never_moves_the_end_back() -> None:
    lease = NodeLease()
    first = lease.ping(100.0)
    second = lease.ping(100.5)
    assert lease.on_pong(second, 0, 100.6).renewed
    assert lease.on_pong(first, 0, 100.7) == UNCHANGED
    assert lease.end == 100.5 + LEASE_SECONDS


def test_a_pong_of_any_own_ping_counts_on_a_slow_link() -> None:
    """Schedule any_pong: with a round trip longer than the ping interval, the newest ping is never the answered one."""
    lease = NodeLease()
    round_trip = 0.55
    pings = [(100 + limits.PING_INTERVAL * step, lease.ping(100 + limits.PING_INTERVAL * step)) for step in range(3)]
    for step in range(3, 60):
        sent, seq = pings[step - 3]
        assert lease.on_pong(seq, 0, sent + round_trip).renewed
        now = 100 + limits.PING_INTERVAL * step
        pings.append((now, lease.ping(now)))
        assert lease.is_valid(sent + round_trip)
    assert lease.epoch == 1


def test_unknown_and_forgotten_pings_renew_nothing() -> None:
    lease = NodeLease()
    assert lease.on_pong(7, 0, 100.0) == UNCHANGED
    old = lease.ping(100.0)
    for _ in range(MAX_OPEN_PINGS):
        lease.ping(100.0)
    assert lease.on_pong(old, 0, 100.1) == UNCHANGED
    assert lease.newest_pong == 0


def test_a_pong_waits_until_its_commit_index_is_applied() -> None:
    """Schedule lease_apply: a node that stopped applying the log would miss a halt, so its lease must expire."""
    lease = NodeLease()
    assert renewed_at(lease, 100.0, 100.1, commit_index=8) == UNCHANGED
    assert lease.newest_pong == 1
    assert lease.on_applied(7, 100.2) == UNCHANGED
    assert not lease.is_valid(100.2)
    assert lease.on_applied(8, 100.3) == LeaseChange(renewed=True)
    assert lease.end == 100.0 + LEASE_SECONDS


def test_only_pending_pongs_with_an_applied_commit_index_take_effect() -> None:
    lease = NodeLease()
    for commit_index, sent in ((3, 100.0), (4, 100.5), (9, 101.0)):
        renewed_at(lease, sent, sent + 0.1, commit_index)
    assert lease.on_applied(5, 101.2).renewed
    assert lease.end == 100.5 + LEASE_SECONDS
    assert lease.on_applied(9, 101.3).renewed
    assert lease.end == 101.0 + LEASE_SECONDS


def test_the_pongs_that_wait_are_bounded() -> None:
    lease = NodeLease()
    for commit_index in range(1, MAX_PENDING_PONGS + 2):
        renewed_at(lease, 100.0 + commit_index / 10, 100.0 + commit_index / 10, commit_index)
    assert not lease.on_applied(1, 101.5).renewed  # The oldest pong was dropped.
    assert lease.on_applied(2, 101.5).renewed


def test_an_expiry_is_reported_once() -> None:
    lease = NodeLease()
    renewed_at(lease, 100.0, 100.1)
    assert lease.check(100.0 + LEASE_SECONDS - 0.01) == UNCHANGED
    assert lease.check(100.0 + LEASE_SECONDS) == LeaseChange(expired_epoch=1)
    assert lease.check(100.0 + LEASE_SECONDS + 1) == UNCHANGED


@pytest.mark.parametrize("late", [0.001, 1.0])
def test_a_lease_that_ended_is_not_extended(late: float) -> None:
    """Schedule no_revive: the pong arrives just after the end; a new lease begins with none of the old grants."""
    lease = NodeLease()
    renewed_at(lease, 100.0, 100.1)
    seq = lease.ping(102.5)
    now = 100.0 + LEASE_SECONDS + late
    assert lease.on_pong(seq, 0, now) == LeaseChange(renewed=True, expired_epoch=1)
    assert (lease.end, lease.epoch) == (102.5 + LEASE_SECONDS, 2)
    assert lease.is_valid(now)


def test_the_next_pong_does_not_repeat_a_reported_expiry() -> None:
    lease = NodeLease()
    renewed_at(lease, 100.0, 100.1)
    assert lease.check(104.0).expired_epoch == 1
    assert renewed_at(lease, 104.0, 104.1) == LeaseChange(renewed=True)
    assert lease.epoch == 2


def test_a_pong_that_comes_too_late_gives_no_lease() -> None:
    lease = NodeLease()
    renewed_at(lease, 100.0, 100.1)
    assert renewed_at(lease, 100.5, 100.5 + LEASE_SECONDS) == LeaseChange(expired_epoch=1)
    assert (lease.epoch, lease.is_valid(100.5 + LEASE_SECONDS)) == (1, False)


def test_applying_an_entry_late_reports_the_expiry() -> None:
    lease = NodeLease()
    renewed_at(lease, 100.0, 100.1)
    assert lease.on_applied(5, 110.0) == LeaseChange(expired_epoch=1)


def test_the_pong_for_a_resting_node_gives_no_lease() -> None:
    lease = NodeLease()
    assert not lease.on_pong(lease.ping(10.0, is_resting=True), 0, 10.1).renewed
    assert (lease.is_valid(10.1), lease.is_wanted, lease.confirmed_at) == (False, False, 10.0)
    assert lease.on_pong(lease.ping(11.0), 0, 11.1).renewed
    assert (lease.end, lease.is_wanted) == (11.0 + limits.LEASE_SECONDS, True)


def test_a_lease_from_before_a_rest_has_no_age() -> None:
    lease = NodeLease()
    lease.on_pong(lease.ping(10.0), 0, 10.1)
    last_ping = lease.ping(10.5)
    assert lease.age(10.5) == 0.5
    lease.begin_rest()
    lease.on_pong(last_ping, 0, 10.6)
    assert (lease.is_valid(11.0), lease.age(11.0)) == (True, None)
    first_ping = lease.ping(1000.0)
    assert lease.age(1000.1) is None
    lease.on_pong(first_ping, 0, 1000.2)
    lease.ping(1000.5)
    assert lease.age(1004.0) == 4.0
