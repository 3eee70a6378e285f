"""The fault parameters that can be read without knowing the type of the fault.

The replicated state machine and the API clients must handle a fault even if its parameter class is unavailable. For
example, the fault might belong to a plug-in that is installed only on another machine. Both therefore read
`CommonParameters`, which does not depend on the fault catalog. This also ensures that every peer in the cluster derives
the same values from the same log entry.
"""

from collections.abc import Mapping
from typing import Any, Self

from msgspec import Struct, ValidationError, convert

from raftchaos.common.schema.fault_type import Every, Pulse


def is_address(dependency: str) -> bool:
    """Return whether the value of `dependency` is HOST:PORT. No name of a service ends like that."""
    _, colon, port = dependency.rpartition(":")
    return bool(colon) and port.isdigit()


class CommonParameters(Struct, frozen=True, kw_only=True):
    """The parameters that determine where and when a fault is active."""

    proxies: tuple[str, ...]
    """The names of the proxies listed in the parameter `proxy`; empty if that parameter is absent."""
    service: str | None
    """The fault affects only the traffic of the running service with this name."""
    dependency: str | None
    """The fault affects the calls to the running service with this name."""
    external_host: str | None
    """The fault affects the calls to this host."""
    match: dict[str, Any] | None
    """The matcher for connections or requests.

    Its fields depend on the fault type, so users of this class can compare two matchers but not interpret them.
    """
    call: dict[str, Any] | None
    """The parameter `call`, which limits a proxy fault to single calls. An empty mapping selects every call."""
    also_restarts: tuple[str, ...] = ()
    """The services that go down with a restart of another."""
    instance: int | None = None
    """The fault affects only the instance of the dependency that has this number."""
    reconnected: tuple[str, ...] = ()
    """The other dependencies whose connections the fault closes at its start."""
    pulse: Pulse | None
    every: Every | None

    @property
    def called(self) -> str | None:
        """The dependency or external host whose calls are affected, if the fault names one."""
        return self.dependency or self.external_host

    @classmethod
    def decode(cls, parameters: Mapping[str, Any]) -> Self:
        """Extract the common parameters from a fault's full parameters, which are keyed by their names in documents.

        This never raises, because the state machine calls it while applying a log entry, which must not fail.
        """
        proxy = parameters.get("proxy")
        proxy_names = [proxy] if isinstance(proxy, str) else proxy
        reconnect = _decode_optional(parameters.get("reconnect"), dict[str, Any]) or {}
        return cls(
            proxies=_decode_optional(proxy_names, tuple[str, ...]) or (),
            service=_decode_optional(parameters.get("service"), str),
            dependency=_decode_optional(parameters.get("dependency"), str),
            external_host=_decode_optional(parameters.get("externalHost"), str),
            match=_decode_optional(parameters.get("match"), dict[str, Any]),
            call=_decode_optional(parameters.get("call"), dict[str, Any]),
            also_restarts=_decode_optional(parameters.get("alsoRestarts"), tuple[str, ...]) or (),
            instance=_decode_optional(parameters.get("instance"), int),
            reconnected=_decode_optional(reconnect.get("dependencies"), tuple[str, ...]) or (),
            pulse=_decode_optional(parameters.get("pulse"), Pulse),
            every=_decode_optional(parameters.get("every"), Every),
        )


def _decode_optional[T](value: object, expected_type: type[T]) -> T | None:
    """Convert a value to `expected_type`, or return None if it is absent or has another type.

    A value of another type is not an error, because a plug-in might use the same parameter name for something else.
    """
    if value is None:
        return None
    try:
        return convert(value, expected_type)
    except ValidationError:
        return None
