"""The fault parameters that can be read without knowing the type of the fault.

The replicated state machine and the clients must handle faults whose parameter class they lack, such as those of a
plug-in that is installed elsewhere. They read `CommonParameters`, which does not depend on the fault catalog, so that
every peer derives the same values from the same log entry.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self, TypeVar

from msgspec import Struct, ValidationError, convert

from raftchaos.model.faults.base import Every, Pulse

T = TypeVar("T")


class CommonParameters(Struct, frozen=True, kw_only=True):
    """The parameters that determine where and when a fault is active."""

    proxies: tuple[str, ...]
    """The proxies that the parameter `proxy` names; empty if it is absent."""
    calls: str | None
    """The parameter `calls`: an external host. The fault affects the calls that pods make to this host."""
    match: dict[str, Any] | None
    """The matcher for connections or requests.

    Its fields depend on the fault type, so users of this class can compare two matchers but not interpret them.
    """
    pulse: Pulse | None
    every: Every | None

    @classmethod
    def decode(cls, parameters: Mapping[str, Any]) -> Self:
        """Extract the common parameters from all parameters of a fault, given by their names in documents.

        This never raises, because applying a log entry must not fail.
        """
        proxy = parameters.get("proxy")
        proxy_names = [proxy] if isinstance(proxy, str) else proxy
        return cls(
            proxies=_decode_optional(proxy_names, tuple[str, ...]) or (),
            calls=_decode_optional(parameters.get("calls"), str),
            match=_decode_optional(parameters.get("match"), dict[str, Any]),
            pulse=_decode_optional(parameters.get("pulse"), Pulse),
            every=_decode_optional(parameters.get("every"), Every),
        )


def _decode_optional(value: object, expected_type: type[T]) -> T | None:
    """Convert a value to `expected_type`, or return None if it is absent or has another type.

    Another type is not an error, because a plug-in may use the same parameter name for something else.
    """
    if value is None:
        return None
    try:
        return convert(value, expected_type)
    except ValidationError:
        return None
