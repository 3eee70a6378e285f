"""Tests of the estimate of refused connections, which the kernel does not report individually."""

import socket

import pytest

from raftchaos.proxy.runtime.listener import RefusalEstimator, TcpResetCounter


@pytest.mark.parametrize(
    ("history", "in_ten_seconds"),
    [
        ([], 0),
        ([0] * 20, 0),
        ([8], 80),
        ([0, 0, 0, 8], 80),  # Demand has just begun.
        ([1, 0, 0, 0, 0] * 4, 2),  # One client connects every five seconds.
        ([9] * 20 + [0] * 10, 0),  # The clients left long ago.
    ],
)
def test_the_estimate_follows_the_usual_arrival_rate(history: list[int], in_ten_seconds: int) -> None:
    estimator = RefusalEstimator()
    for arrivals in history:
        estimator.record_open_second(arrivals)
    assert sum(estimator.estimate_closed_second(0, resets=100) for _ in range(10)) == in_ten_seconds


def test_arrivals_before_the_port_closed_are_not_counted_as_refused() -> None:
    estimator = RefusalEstimator()
    estimator.record_open_second(8)
    assert [estimator.estimate_closed_second(arrivals, resets=100) for arrivals in (5, 0)] == [3, 8]


def test_the_estimate_is_capped_by_the_resets_that_the_kernel_sent() -> None:
    estimator = RefusalEstimator()
    estimator.record_open_second(8)
    assert [estimator.estimate_closed_second(0, resets) for resets in (100, 2, 0, 0)] == [8, 2, 0, 0]


def test_the_kernel_counts_refused_connections_as_resets() -> None:
    resets = TcpResetCounter()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for _ in range(5):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(closed.getsockname())
    resets.exclude(2)
    assert resets.take_new() >= 3, "others may have been refused meanwhile"
