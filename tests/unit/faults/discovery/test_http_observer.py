"""Which of a server's clients an observed HTTP response belongs to."""

import pytest

from raftchaos.faults.discovery.http_observer import CallConnections, has_received_http

POOL = CallConnections(open_ports={1, 2}, new_count=0)
GROWN_POOL = CallConnections(open_ports={3, 4}, new_count=2)
SHORT_CALLS = CallConnections(open_ports={5}, new_count=9)
NO_CONNECTION_SEEN = CallConnections(open_ports=set(), new_count=0)
CLOSED_PORT = 6


@pytest.mark.parametrize(
    ("clients", "http_ports", "expected"),
    [
        ([POOL], set(), []),
        ([POOL], {CLOSED_PORT}, []),
        ([NO_CONNECTION_SEEN], {CLOSED_PORT}, [NO_CONNECTION_SEEN]),
        ([POOL, GROWN_POOL, SHORT_CALLS], {1}, [POOL]),
        ([POOL, GROWN_POOL, SHORT_CALLS], {CLOSED_PORT}, [SHORT_CALLS]),
    ],
)
def test_a_response_counts_only_for_a_client_that_can_have_received_it(
    clients: list[CallConnections], http_ports: set[int], expected: list[CallConnections]
) -> None:
    assert [client for client in clients if has_received_http(client, clients, http_ports)] == expected
