"""The units in which the traffic through a proxy is counted."""

from enum import StrEnum


class CallUnit(StrEnum):
    """The kind of call that a proxy counts, which depends on the protocol. The values are plural nouns."""

    REQUESTS = "requests"
    """HTTP requests and gRPC calls."""
    QUERIES = "queries"
    """Round trips to PostgreSQL or MySQL."""
    COMMANDS = "commands"
    """Round trips to Redis."""
    CONNECTIONS = "connections"
    """TLS connections that the proxy cannot read. Only their handshakes are measured."""
    CALLS = "calls"
    """Round trips in any other protocol."""
