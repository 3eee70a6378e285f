"""Names the protocol of a link: from the bytes that were observed, and else from its server's program or port."""

from collections.abc import Collection
from typing import Final, NamedTuple

from raftchaos.common.network.well_known_services import SERVICES_BY_PORT
from raftchaos.faults.results.inventory import OutboundCall, WireProtocol

PRODUCTS_BY_POOLER: Final = {"pgbouncer": "PostgreSQL"}
"""The programs that speak for a server. They are no well-known services, since that server may run anywhere."""
_PRODUCTS_BY_PORT: Final = {**SERVICES_BY_PORT, 6432: PRODUCTS_BY_POOLER["pgbouncer"]}
_HTTPS_PORTS: Final = frozenset({443, 6443, 8443})
_PROTOCOLS_BY_PRODUCT: Final = {"Elasticsearch": None, "RabbitMQ": "amqp", "Redis Sentinel": "redis", "S3": None}
"""The protocols that are not named after their server. None stands for HTTP, which is never guessed."""
_AMQP_PORTS: Final = frozenset({5671, 5672})
"""At its other ports, RabbitMQ may serve MQTT, STOMP, streams or its cluster."""
_PROTOCOLS_THAT_INCLUDE_TLS: Final = frozenset({"https", WireProtocol.POSTGRESQL, WireProtocol.MYSQL})
"""The two databases negotiate TLS themselves, so a proxy can still read them if it declines that."""


class LinkProtocol(NamedTuple):
    """The protocol of a link. Its name is None if nothing is known, or the evidence is contradictory."""

    name: str | None
    is_guess: bool = False


def name_protocol(
    calls: Collection[OutboundCall], product: str | None, port: int, *, is_one_host: bool
) -> LinkProtocol:
    """Return the protocol of the calls from a service to one port of a dependency.

    Args:
        product: The well-known server that the dependency's program is.
        is_one_host: Whether the calls' addresses are those of one host name.
    """
    shown = {protocol for call in calls for protocol in call.protocols}
    has_tls = WireProtocol.TLS in shown
    shown.discard(WireProtocol.TLS)
    if WireProtocol.GRPC in shown:
        shown.discard(WireProtocol.HTTP2)
    if not shown:
        guess = likely_protocol(product, port)
        if guess is not None and has_tls and guess not in _PROTOCOLS_THAT_INCLUDE_TLS:
            guess += "+tls"
        return LinkProtocol(guess, is_guess=guess is not None)
    if len(shown) > 1:
        return LinkProtocol(None)
    (protocol,) = shown
    # The connections of HTTP are closed without a consent, and a relay such as HAProxy can serve another protocol at
    # each of its addresses. Of the addresses of a host name, some may just not have been reachable.
    if protocol is WireProtocol.HTTP and not is_one_host:
        http_addresses = {call.destination for call in calls if protocol in call.protocols}
        if any(call.destination not in http_addresses for call in calls):
            return LinkProtocol(None)
    return LinkProtocol(protocol.value)


def is_encrypted(calls: Collection[OutboundCall]) -> bool:
    """Return whether some calls have shown a protocol, and all of those have shown TLS."""
    shown = [call.protocols for call in calls if call.protocols]
    return bool(shown) and all(WireProtocol.TLS in protocols for protocols in shown)


def likely_protocol(product: str | None, port: int) -> str | None:
    """Guess a server's protocol from the well-known server that its program is, or else from its port.

    The guess is never `http`, because the connections of that protocol are closed without a consent.
    """
    if port in _HTTPS_PORTS:
        return "https"
    product = product or _PRODUCTS_BY_PORT.get(port)
    if product is None or (product == "RabbitMQ" and port not in _AMQP_PORTS):
        return None
    return _PROTOCOLS_BY_PRODUCT.get(product, product.lower().replace(" ", ""))
