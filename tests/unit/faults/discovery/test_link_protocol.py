"""The protocol of a link, from its bytes or from a guess."""

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.link_protocol import LinkProtocol, likely_protocol, name_protocol
from raftchaos.faults.results.inventory import OutboundCall, WireProtocol


@pytest.mark.parametrize(
    ("product", "port", "expected"),
    [
        ("Redis", 5432, "redis"),
        (None, 5672, "amqp"),
        ("RabbitMQ", 5672, "amqp"),
        ("RabbitMQ", 1883, None),
        (None, 6432, "postgresql"),
        (None, 443, "https"),
        (None, 80, None),
        (None, 5000, None),
        (None, 9000, None),
        ("Elasticsearch", 9200, None),
    ],
)
def test_the_likely_protocol(product: str | None, port: int, expected: str | None) -> None:
    assert likely_protocol(product, port) == expected


@pytest.mark.parametrize(
    ("port", "shown", "expected"),
    [
        (5672, "", LinkProtocol("amqp", is_guess=True)),
        (5672, "amqp-1.0", LinkProtocol("amqp-1.0")),
        (7000, "postgresql tls", LinkProtocol("postgresql")),
        (2379, "http2 grpc", LinkProtocol("grpc")),
        (2379, "http grpc", LinkProtocol(None)),
        (8080, "http http2", LinkProtocol(None)),
        (6379, "tls", LinkProtocol("redis+tls", is_guess=True)),
        (5432, "tls", LinkProtocol("postgresql", is_guess=True)),
        (443, "tls", LinkProtocol("https", is_guess=True)),
        (7000, "tls", LinkProtocol(None)),
    ],
)
def test_bytes_come_before_a_guess(port: int, shown: str, expected: LinkProtocol) -> None:
    protocols = tuple(map(WireProtocol, shown.split()))
    call = OutboundCall(service="shop", namespace=1, destination=TcpAddress("192.0.2.1", port), protocols=protocols)
    assert name_protocol([call], None, port, is_one_host=False) == expected
