"""Which of a server's clients an observed response belongs to."""

import pytest

from raftchaos.faults.discovery.protocol_observer import CallConnections, received_protocols
from raftchaos.faults.results.inventory import WireProtocol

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
    protocols_by_port = {port: {WireProtocol.HTTP} for port in http_ports}
    assert [client for client in clients if received_protocols(client, clients, protocols_by_port)] == expected


def test_each_client_gets_the_protocol_of_its_own_connections() -> None:
    clients = [POOL, SHORT_CALLS]
    protocols_by_port = {1: {WireProtocol.MONGODB}, CLOSED_PORT: {WireProtocol.HTTP}}
    protocols = [received_protocols(client, clients, protocols_by_port) for client in clients]
    assert protocols == [{WireProtocol.MONGODB}, {WireProtocol.HTTP}]
