"""toxiproxy's toxics: their attributes with toxiproxy's names and units, and the equivalent faults.

Other faults of proxies are toxics, too, with their parameters as attributes: so a test in any language can set them
with the client that it has.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, get_args, get_origin

from raftchaos import limits
from raftchaos.api.toxiproxy.errors import Json, bad_body, fields_of, invalid_stream, invalid_type, shown, text_of
from raftchaos.core.caller_proxies import WantedFault
from raftchaos.errors import InvalidDocument
from raftchaos.model.faults import FAULTS
from raftchaos.model.fitting import read
from raftchaos.model.part import fields_of as fields_of_part
from raftchaos.model.proxy_faults import PROXY_FAULTS

_LARGEST_PIECE: Final = 64 * 1024  # bytes, of the fault slicer; larger pieces are hardly ever read at once
_STREAMS: Final = ("upstream", "downstream")


_MOST: Final = 2**63 - 1

ATTRIBUTES: Final[dict[str, tuple[str, ...]]] = {
    "latency": ("latency", "jitter"),
    "bandwidth": ("rate",),
    "slow_close": ("delay",),
    "timeout": ("timeout",),
    "reset_peer": ("timeout",),
    "slicer": ("average_size", "size_variation", "delay"),
    "limit_data": ("bytes",),
    "noop": (),
}
"""By type; whole numbers, 0 if they are not said: rate in kilobytes (1000 bytes) a second, the slicer's delay in
microseconds, all other times in milliseconds."""

OTHERS: Final = frozenset(PROXY_FAULTS) - ATTRIBUTES.keys()
"""Faults of ours, such as http_error."""
_ELSEWHERE: Final = ("proxy", "calls", "pulse", "probability")
"""Parameters that a toxic has not, or says in its own words."""


@dataclass(frozen=True, slots=True)
class Toxic:
    """A toxic on one proxy."""

    name: str
    type: str
    stream: str
    toxicity: float
    attributes: Mapping[str, Any]
    order: int = 0
    """Its place among the toxics of the peer, which an update keeps."""
    key: str = ""
    """By which the peer knows it, once it is active."""

    def view(self) -> Json:
        """As clients read it."""
        said: Json = {"attributes": dict(self.attributes), "name": self.name, "type": self.type}
        return {**said, "stream": self.stream, "toxicity": self.toxicity}

    def texts(self) -> list[str]:
        """The attributes with words of the caller's own. With these a toxic can tell what clients send, by matching
        it, or lead it elsewhere, by a header; with numbers, and with words that its type lists, it cannot."""
        if self.type not in OTHERS:
            return []
        kind = FAULTS[self.type].parameters
        said = read(kind, self.attributes).complete()
        free = (field.word for field in fields_of_part(kind) if get_origin(get_args(field.type)[0]) is not Literal)
        return [word for word in free if word in self.attributes and not _is_numbers(said.get(word))]

    def faults(self) -> tuple[WantedFault, ...]:
        """The equivalent faults."""
        if self.type in OTHERS:
            said = read(FAULTS[self.type].parameters, self.attributes).complete()
            own = {name: value for name, value in said.items() if name not in _ELSEWHERE}
            return (WantedFault(self.type, {**own, "probability": self.toxicity, "order": self.order}),)
        type_, parameters = _MADE[self.type](self.attributes)
        where = {"probability": self.toxicity, "direction": self.stream.lower(), "order": self.order}
        return (WantedFault(type_, {**where, **parameters}),)


def _is_numbers(value: Any) -> bool:
    """Whether it is a number, a list of them, or headers whose values are such, as Retry-After."""
    if isinstance(value, Mapping):
        return all(str(one).isdecimal() for one in value.values())
    return all(one is None or isinstance(one, int | float) for one in (value if isinstance(value, list) else [value]))


def read_toxic(value: Any) -> Toxic:
    """A new toxic, from a body. Raises `UsageError`. Ignores its attributes: see `with_attributes`."""
    fields = fields_of(value)
    type_, stream = text_of(fields, "type"), text_of(fields, "stream", "downstream")
    if stream.lower() not in _STREAMS:
        raise invalid_stream()
    name = text_of(fields, "name") or f"{type_}_{stream}"
    if type_ not in ATTRIBUTES and type_ not in OTHERS:
        raise invalid_type()
    if len(name) > limits.TOXIC_NAME or not name.isprintable():
        raise bad_body(f"name is {shown(name)}, expected at most {limits.TOXIC_NAME} printable characters")
    return Toxic(name, type_, stream, 1, dict.fromkeys(ATTRIBUTES.get(type_, ()), 0))


def with_attributes(toxic: Toxic, value: Any) -> Toxic:
    """The toxic with the attributes and toxicity from a body; those not in the body stay. Raises `UsageError`."""
    fields = fields_of(value)
    toxicity = fields.get("toxicity", toxic.toxicity)
    if isinstance(toxicity, bool) or not isinstance(toxicity, int | float) or not 0 <= toxicity <= 1:
        raise bad_body(f"toxicity is {shown(toxicity)}, expected a number from 0 to 1")
    if toxic.type in OTHERS:
        return replace(toxic, toxicity=toxicity, attributes=_checked(toxic, fields.get("attributes", {})))
    said = {**toxic.attributes, **fields_of(fields.get("attributes", {}), "attributes")}
    attributes = {name: _whole(name, said[name]) for name in ATTRIBUTES[toxic.type]}
    return replace(toxic, toxicity=toxicity, attributes=attributes)


def _checked(toxic: Toxic, value: Any) -> Json:
    """The parameters of a fault of ours, these over those that it has."""
    if not isinstance(value, Mapping):
        raise bad_body(f"attributes is {shown(value)}, expected an object")
    if alien := next((name for name in _ELSEWHERE if name in value), None):
        raise bad_body(f"found the attribute {alien}, which a toxic does not have")
    attributes = {**toxic.attributes, **value}
    try:
        read(FAULTS[toxic.type].parameters, attributes)
    except InvalidDocument as error:
        raise bad_body(error.message.splitlines()[-1].strip()) from None
    return attributes


def _whole(name: str, value: Any) -> int:
    whole = isinstance(value, int) or (isinstance(value, float) and value.is_integer())
    if isinstance(value, bool) or not whole or not 0 <= value <= _MOST:
        raise bad_body(f"{name} is {shown(value)}, expected a whole number from 0 to {_MOST}")
    return int(value)


Made = tuple[str, dict[str, Any]]
"""The type of a fault, and its parameters without those that all have."""


def _ms(said: float) -> float:
    """A time in milliseconds, within the range of faults."""
    return min(said, limits.FAULT_DELAY_MS)


def _bandwidth(said: Mapping[str, int]) -> Made:
    if said["rate"] == 0:  # no data passes, and none is lost
        return "blackhole", {}
    return "bandwidth", {"kilobytesPerSecond": min(said["rate"], limits.TRAFFIC_BYTES // 1000)}


def _slicer(said: Mapping[str, int]) -> Made:
    average = min(max(1, said["average_size"]), _LARGEST_PIECE)
    sizes = {"averageBytes": average, "variationBytes": min(said["size_variation"], average - 1)}
    return "slicer", {**sizes, "delayMs": _ms(said["delay"] / 1000)}


_MADE: Final[dict[str, Callable[[Mapping[str, int]], Made]]] = {
    "latency": lambda said: ("latency", {"latencyMs": _ms(said["latency"]), "jitterMs": _ms(said["jitter"])}),
    "bandwidth": _bandwidth,
    "slow_close": lambda said: ("slow_close", {"delayMs": _ms(said["delay"])}),
    "timeout": lambda said: (
        "blackhole",
        {"closeAfterMs": _ms(said["timeout"]), "afterwards": "close", "data": "dropped"},
    ),
    "reset_peer": lambda said: ("reset_peer", {"afterMs": _ms(said["timeout"]), "since": "firstByte"}),
    "slicer": _slicer,
    "limit_data": lambda said: ("limit_data", {"limitBytes": min(said["bytes"], limits.TRAFFIC_BYTES)}),
    "noop": lambda said: ("latency", {"probability": 0}),
}

DISABLED: Final = (
    WantedFault("connection_refused", {"unseen": True}),
    WantedFault("blackhole", {"closeAfterMs": 0.001, "direction": "both"}),
)
"""A proxy that is disabled: new connections are refused, and open connections are closed at once."""
