"""The wording for the parts of its target that a fault could not affect."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftchaos.proxy.results.coverage import Miss, MissCause


class _Wording(NamedTuple):
    """The words for one cause. The qualifier must fit both the singular and the plural of the noun."""

    noun: str
    qualifier: str
    plural_ending: str = "s"


_WORDING_BY_CAUSE: Final = {
    MissCause.TLS: _Wording(
        "connection", "with TLS (add the proxy with --certificate, or with --tls for PostgreSQL and MySQL)"
    ),
    MissCause.COMPRESSION: _Wording("connection", "with compression (turn it off in the client)"),
    MissCause.PINNED_CERTIFICATE: _Wording("connection", "whose client refused the certificate of the proxy"),
    MissCause.TUNNEL: _Wording("connection", "that had become a tunnel or had switched to another protocol"),
    MissCause.UNKNOWN_BYTES: _Wording("connection", "with bytes that the proxy does not understand"),
    MissCause.CERTIFICATE_REJECTED: _Wording("handshake", "in which the client refused the certificate of the proxy"),
    MissCause.HTTP2: _Wording("connection", "with HTTP/2, which this fault does not support"),
    MissCause.COMPRESSED_MESSAGE: _Wording("WebSocket message", "with compression"),
    MissCause.CONTENT_CODING: _Wording("message", "with a compressed body that the proxy could not decode"),
    MissCause.AMBIGUOUS_HEAD: _Wording("message", "in a form that parsers interpret differently"),
    MissCause.AMBIGUOUS_LENGTH: _Wording("request", "after a message with an ambiguous length"),
    MissCause.AMBIGUOUS_LINE_BREAKS: _Wording("request", "after a message with ambiguous line breaks"),
    MissCause.HEAD_TOO_LONG: _Wording("request", "after a header section that is too long"),
    MissCause.NOT_HTTP_ANYMORE: _Wording("request", "after bytes that are not HTTP"),
    MissCause.AMQP_FEATURE: _Wording(
        "AMQP client", "that published in a transaction or did not support the cancellation of consumers"
    ),
    MissCause.KAFKA_MESSAGE: _Wording("Kafka message", "of an unknown version or an excessive size"),
    MissCause.MONGODB_MESSAGE: _Wording("MongoDB message", "of an invalid form or an excessive size"),
    MissCause.UNPROXIED_MEMBERS: _Wording(
        "MongoDB replica set",
        "whose clients were told addresses without a proxy (add the proxy with --cluster and a port for each member, "
        "on a peer with the extra raftchaos[mongodb])",
    ),
    MissCause.REDIS_COMMAND: _Wording(
        "Redis command", "that may write (allow the client's user to run COMMAND, or list commands in `match.command`)"
    ),
    MissCause.REDIS_SCRIPT: _Wording(
        "Redis script", "that may write (to reject all scripts, list eval, evalsha and fcall in `match.command`)"
    ),
    MissCause.POSSIBLE_WRITE: _Wording("SQL statement", "that could not be made read-only and may have written"),
    MissCause.ALREADY_CONNECTED: _Wording(
        "connection", "that clients had opened earlier and kept using (this fault acts only on new connections)"
    ),
    MissCause.NOT_CLOSED: _Wording("connection", "that stayed open (closing an idle one needs CAP_NET_RAW)"),
    MissCause.OUTBOUND_NOT_REDIRECTED: _Wording(
        "connection", "that had been opened before the interception and could not be closed"
    ),
    MissCause.NOT_HTTP_AS_STATED: _Wording("connection", "that did not begin as HTTP, which ended the interception"),
    MissCause.PROXY_BYPASSED: _Wording("connection", "that bypassed the proxy"),
    MissCause.SIGNAL_IGNORED: _Wording("process", "that ignored the signal", plural_ending="es"),
    MissCause.ROOM_LEFT: _Wording(
        "disk",
        "enough to keep writes failing (a full disk needs `full: true` and time to fill, and `--dry-run` shows what "
        "stays free)",
    ),
    MissCause.DISRUPTION_BUDGET: _Wording("pod", "that a disruption budget kept in place"),
    MissCause.EVICTION_FAILED: _Wording("pod", "whose eviction failed"),
    MissCause.OTHER: _Wording("part", "of its target (`--verbose` shows the fault's counters)"),
}


def describe_misses(misses: Iterable[Miss]) -> str:
    """Return a phrase such as "could not affect 3 connections with TLS", or "" if there are no misses."""
    listing = ", ".join(map(_describe_miss, misses))
    return f"could not affect {listing}" if listing else ""


def _describe_miss(miss: Miss) -> str:
    wording = _WORDING_BY_CAUSE[miss.cause]
    ending = "" if miss.count == 1 else wording.plural_ending
    return f"{miss.count} {wording.noun}{ending} {wording.qualifier}"
