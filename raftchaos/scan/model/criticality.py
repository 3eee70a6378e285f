"""The ways in which a request can depend on a dependency."""

from enum import StrEnum


class Criticality(StrEnum):
    """How much a request depends on a dependency."""

    REQUIRED = "required"
    """The request fails while the dependency is down."""
    OPTIONAL = "optional"
    """The request uses the dependency, but succeeds while it is down."""
    DEGRADED = "degraded"
    """The request succeeds while the dependency is down, but its response loses content, or a write is not made."""
    FALLBACK = "fallback"
    """The request calls the dependency while another one, such as a cache, is down or lacks the value."""
    UNUSED = "unused"
    UNKNOWN = "unknown"
    """The outage was not tried, or did not show whether the request needs the dependency."""
