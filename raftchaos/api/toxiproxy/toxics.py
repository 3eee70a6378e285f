"""Parsing of toxiproxy's toxics, and their translation into equivalent faults.

The *standard* toxics have toxiproxy's attribute names and units. Every other proxy fault of raftchaos is available as
an *extension* toxic, whose attributes are the fault's parameters. A test in any language can thus inject it with an
existing toxiproxy client.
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

_LARGEST_PIECE: Final = 64 * 1024  # The slicer hardly ever reads more than this at once.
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
"""The attributes of each standard toxic. All are integers and default to 0.

`rate` is in kilobytes (1000 bytes) per second, the slicer's `delay` in microseconds, and all other times in
milliseconds.
"""

OTHERS: Final = frozenset(PROXY_FAULTS) - ATTRIBUTES.keys()
"""The faults that toxiproxy lacks, such as `http_error`."""
_ELSEWHERE: Final = ("proxy", "calls", "pulse", "probability")
"""The fault parameters that a toxic either does not support or expresses in another way."""


@dataclass(frozen=True, slots=True)
class Toxic:
    """A toxic on one proxy."""

    name: str
    type: str
    stream: str
    toxicity: float
    attributes: Mapping[str, Any]
    order: int = 0
    """The position of the toxic among all toxics of the peer. An update does not change it."""
    key: str = ""
    """The key of the toxic's injected fault, or "" before it is injected."""

    def view(self) -> Json:
        """Return the toxic in toxiproxy's JSON format."""
        fields: Json = {"attributes": dict(self.attributes), "name": self.name, "type": self.type}
        return {**fields, "stream": self.stream, "toxicity": self.toxicity}

    def texts(self) -> list[str]:
        """Return the names of the attributes that contain free text.

        Free text is a security concern: a pattern can reveal what clients send, and a header can redirect their
        requests. Numbers and enumerated values can do neither.
        """
        if self.type not in OTHERS:
            return []
        parameters_type = FAULTS[self.type].parameters
        parameters = read(parameters_type, self.attributes).complete()
        not_enumerated = (
            field.word
            for field in fields_of_part(parameters_type)
            if get_origin(get_args(field.type)[0]) is not Literal
        )
        return [name for name in not_enumerated if name in self.attributes and not _is_numbers(parameters.get(name))]

    def faults(self) -> tuple[WantedFault, ...]:
        """Return the faults that implement the toxic."""
        if self.type in OTHERS:
            all_parameters = read(FAULTS[self.type].parameters, self.attributes).complete()
            supported = {name: value for name, value in all_parameters.items() if name not in _ELSEWHERE}
            return (WantedFault(self.type, {**supported, "probability": self.toxicity, "order": self.order}),)
        fault_type, parameters = _MADE[self.type](self.attributes)
        common = {"probability": self.toxicity, "direction": self.stream.lower(), "order": self.order}
        return (WantedFault(fault_type, {**common, **parameters}),)


def _is_numbers(value: Any) -> bool:
    """Return whether a value is a number, a list of numbers, or headers with numeric values such as `Retry-After`."""
    if isinstance(value, Mapping):
        return all(str(header_value).isdecimal() for header_value in value.values())
    elements = value if isinstance(value, list) else [value]
    return all(element is None or isinstance(element, int | float) for element in elements)


def read_toxic(body: Any) -> Toxic:
    """Return a new toxic with default attributes, which `with_attributes` then sets. Raise UsageError if invalid."""
    fields = fields_of(body)
    toxic_type = text_of(fields, "type")
    stream = text_of(fields, "stream", "downstream")
    if stream.lower() not in _STREAMS:
        raise invalid_stream()
    name = text_of(fields, "name") or f"{toxic_type}_{stream}"
    if toxic_type not in ATTRIBUTES and toxic_type not in OTHERS:
        raise invalid_type()
    if len(name) > limits.TOXIC_NAME or not name.isprintable():
        raise bad_body(f"name is {shown(name)}, expected at most {limits.TOXIC_NAME} printable characters")
    return Toxic(name, toxic_type, stream, 1, dict.fromkeys(ATTRIBUTES.get(toxic_type, ()), 0))


def with_attributes(toxic: Toxic, body: Any) -> Toxic:
    """Return the toxic, updated with the attributes and toxicity in a body. Raise UsageError if they are invalid."""
    fields = fields_of(body)
    toxicity = fields.get("toxicity", toxic.toxicity)
    if isinstance(toxicity, bool) or not isinstance(toxicity, int | float) or not 0 <= toxicity <= 1:
        raise bad_body(f"toxicity is {shown(toxicity)}, expected a number from 0 to 1")
    if toxic.type in OTHERS:
        return replace(toxic, toxicity=toxicity, attributes=_checked(toxic, fields.get("attributes", {})))
    merged = {**toxic.attributes, **fields_of(fields.get("attributes", {}), "attributes")}
    attributes = {name: _whole(name, merged[name]) for name in ATTRIBUTES[toxic.type]}
    return replace(toxic, toxicity=toxicity, attributes=attributes)


def _checked(toxic: Toxic, changes: Any) -> Json:
    """Return the attributes of an extension toxic with the changes applied, after validating them."""
    if not isinstance(changes, Mapping):
        raise bad_body(f"attributes is {shown(changes)}, expected an object")
    if excluded := next((name for name in _ELSEWHERE if name in changes), None):
        raise bad_body(f"found the attribute {excluded}, which a toxic does not have")
    attributes = {**toxic.attributes, **changes}
    try:
        read(FAULTS[toxic.type].parameters, attributes)
    except InvalidDocument as error:
        raise bad_body(error.message.splitlines()[-1].strip()) from None
    return attributes


def _whole(name: str, value: Any) -> int:
    is_integer = isinstance(value, int) or (isinstance(value, float) and value.is_integer())
    if isinstance(value, bool) or not is_integer or not 0 <= value <= _MOST:
        raise bad_body(f"{name} is {shown(value)}, expected a whole number from 0 to {_MOST}")
    return int(value)


Made = tuple[str, dict[str, Any]]
"""A fault's type and its parameters, apart from those that all proxy faults share."""


def _ms(milliseconds: float) -> float:
    """Limit a time to the longest delay that faults support."""
    return min(milliseconds, limits.FAULT_DELAY_MS)


def _bandwidth(attributes: Mapping[str, int]) -> Made:
    if attributes["rate"] == 0:  # No data passes, but none is lost.
        return "blackhole", {}
    return "bandwidth", {"kilobytesPerSecond": min(attributes["rate"], limits.TRAFFIC_BYTES // 1000)}


def _slicer(attributes: Mapping[str, int]) -> Made:
    average = min(max(1, attributes["average_size"]), _LARGEST_PIECE)
    sizes = {"averageBytes": average, "variationBytes": min(attributes["size_variation"], average - 1)}
    return "slicer", {**sizes, "delayMs": _ms(attributes["delay"] / 1000)}


_MADE: Final[dict[str, Callable[[Mapping[str, int]], Made]]] = {
    "latency": lambda attributes: (
        "latency",
        {"latencyMs": _ms(attributes["latency"]), "jitterMs": _ms(attributes["jitter"])},
    ),
    "bandwidth": _bandwidth,
    "slow_close": lambda attributes: ("slow_close", {"delayMs": _ms(attributes["delay"])}),
    "timeout": lambda attributes: (
        "blackhole",
        {"closeAfterMs": _ms(attributes["timeout"]), "afterwards": "close", "data": "dropped"},
    ),
    "reset_peer": lambda attributes: ("reset_peer", {"afterMs": _ms(attributes["timeout"]), "since": "firstByte"}),
    "slicer": _slicer,
    "limit_data": lambda attributes: ("limit_data", {"limitBytes": min(attributes["bytes"], limits.TRAFFIC_BYTES)}),
    "noop": lambda attributes: ("latency", {"probability": 0}),
}

DISABLED: Final = (
    WantedFault("connection_refused", {"unseen": True}),
    WantedFault("blackhole", {"closeAfterMs": 0.001, "direction": "both"}),
)
"""The faults of a disabled proxy: new connections are refused, and open ones are closed at once."""
