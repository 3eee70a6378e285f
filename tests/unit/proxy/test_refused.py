"""How many clients a proxy refuses while the kernel tells nobody."""

from __future__ import annotations

import socket

import pytest

from raftchaos.proxy.runtime.listener import RefusalEstimator, TcpResetCounter


@pytest.mark.parametrize(
    ("before", "in_ten_seconds"),
    [
        ([], 0),
        ([0] * 20, 0),
        ([8], 80),
        ([0, 0, 0, 8], 80),  # the demand has just begun
        ([1, 0, 0, 0, 0] * 4, 2),  # a client that comes every five seconds
        ([9] * 20 + [0] * 10, 0),  # it has gone long ago
    ],
)
def test_as_many_are_refused_as_usually_come(before: list[int], in_ten_seconds: int) -> None:
    refused = RefusalEstimator()
    for came in before:
        refused.record_open_second(came)
    assert sum(refused.estimate_closed_second(0, resets=100) for _ in range(10)) == in_ten_seconds


def test_who_came_before_the_port_was_closed_was_not_refused() -> None:
    refused = RefusalEstimator()
    refused.record_open_second(8)
    assert [refused.estimate_closed_second(came, resets=100) for came in (5, 0)] == [3, 8]


def test_who_has_given_up_is_not_refused() -> None:
    refused = RefusalEstimator()
    refused.record_open_second(8)
    assert [refused.estimate_closed_second(0, most) for most in (100, 2, 0, 0)] == [8, 2, 0, 0]


def test_the_kernel_counts_whom_it_refuses() -> None:
    resets = TcpResetCounter()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for _ in range(5):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(closed.getsockname())
    resets.exclude(2)
    assert resets.take_new() >= 3, "others may have been refused meanwhile"
