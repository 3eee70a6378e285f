"""Tests of how the subscriptions and the pollers of a service are recognized."""

import pytest

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.planning.background import BackgroundCall, BackgroundLog, periodic_calls
from raftchaos.scan.procedures.kinds.idle import fault_seconds
from tests.support.scan_traces import call


def test_a_subscription_ends_with_its_cancellation_or_its_connection() -> None:
    log = BackgroundLog()
    subscribe = call("redis", "SUBSCRIBE")
    log.update([subscribe, call("redis", "UNSUBSCRIBE")], open_connections={1})
    assert not log.subscriptions
    log.update([subscribe], open_connections={1})
    assert list(log.subscriptions) == [("redis", "SUBSCRIBE")]
    log.update([], open_connections={2})
    assert not log.subscriptions


@pytest.mark.parametrize(
    ("earlier", "idle", "periods"),
    [([], [10, 11, 12], [1]), ([7], [12], [5]), ([], [12], []), ([9.9], [10, 10.1, 10.2], [])],
    ids=["poller", "slow poller", "single call", "finished batch"],
)
def test_only_a_call_that_goes_on_is_periodic(earlier: list[float], idle: list[float], periods: list[float]) -> None:
    def calls(starts: list[float]) -> list[Call]:
        return [call("redis", "GET", started_at=start) for start in starts]

    assert [found.period_seconds for found in periodic_calls(calls(idle), calls(earlier), end=13)] == periods


def test_a_replay_that_measures_another_period_has_a_fault_of_the_same_length() -> None:
    poll = call("postgresql", "SELECT jobs")
    assert fault_seconds([BackgroundCall(poll, 1.0)], 10.0) == fault_seconds([BackgroundCall(poll, 4.0)], 10.0)
