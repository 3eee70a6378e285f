"""Parsing of toxiproxy's toxics, and their translation into equivalent faults.

The *standard* toxics are those that toxiproxy itself has, with the same attribute names and units. Every other proxy
fault of raftchaos is available as an *extension* toxic, whose attributes are the fault's parameters. A test in any
language can thus inject any of these faults with an existing toxiproxy client.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, get_args, get_origin

from raftchaos.api.toxiproxy.errors import (
    Json,
    bad_body,
    format_value,
    invalid_stream,
    invalid_type,
    object_fields,
    string_field,
)
from raftchaos.api.toxiproxy.interface import RequestedFault
from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema.base import document_fields
from raftchaos.common.schema.fault_type import REDIRECT_PARAMETERS
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.catalog import PROXY_FAULTS

MAX_TOXIC_NAME_LENGTH: Final = 128
# The slicer toxic splits data into slices. It rarely receives more bytes than this at once, so larger slices are
# pointless.
_MAX_SLICE_BYTES: Final = 64 * 1024
_STREAMS: Final = ("upstream", "downstream")


_MAX_INT64: Final = 2**63 - 1

STANDARD_ATTRIBUTES: Final[dict[str, tuple[str, ...]]] = {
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

`rate` is in kilobytes (1000 bytes) per second. The slicer's `delay` is in microseconds, and all other times are in
milliseconds.
"""

EXTENSION_TYPES: Final = frozenset(PROXY_FAULTS) - STANDARD_ATTRIBUTES.keys()
"""The faults that toxiproxy lacks, such as `http_error`."""
_EXCLUDED_PARAMETERS: Final = ("proxy", *REDIRECT_PARAMETERS, "pulse", "probability")
"""The fault parameters that clients cannot set as attributes of a toxic.

The request's path selects the proxy, and the toxicity sets `probability`. Toxics do not support `externalHost` or
`pulse`.
"""


@dataclass(frozen=True, slots=True)
class Toxic:
    """A toxic on one proxy."""

    name: str
    type: str
    stream: str
    toxicity: float
    attributes: Mapping[str, Any]
    order: int = 0
    """The position of the toxic among all toxics, in order of creation. An update does not change it."""
    key: str = ""
    """The key that identifies the toxic's fault after it has been injected, or "" until then."""

    def view(self) -> Json:
        """Return the toxic in toxiproxy's JSON format."""
        fields: Json = {"attributes": dict(self.attributes), "name": self.name, "type": self.type}
        return {**fields, "stream": self.stream, "toxicity": self.toxicity}

    def text_attributes(self) -> list[str]:
        """Return the names of the attributes that contain free text.

        Free text is a security risk. A pattern that matches requests can reveal their contents, and an injected HTTP
        header can divert requests. Numbers and enumerated values can do neither.
        """
        if self.type not in EXTENSION_TYPES:
            return []
        parameters_type = FAULTS[self.type].parameters
        parameters = parse_model_or_raise(parameters_type, self.attributes).to_document()
        names = []
        for field in document_fields(parameters_type):
            value_type = get_args(field.type)[0]  # The field's type is `Annotated[value_type, ...]`.
            is_enumerated = get_origin(value_type) is Literal
            if not is_enumerated and field.key in self.attributes and not _is_numeric(parameters.get(field.key)):
                names.append(field.key)
        return names

    def faults(self) -> tuple[RequestedFault, ...]:
        """Return the faults that implement the toxic."""
        if self.type in EXTENSION_TYPES:
            all_parameters = parse_model_or_raise(FAULTS[self.type].parameters, self.attributes).to_document()
            supported_parameters = {
                name: value for name, value in all_parameters.items() if name not in _EXCLUDED_PARAMETERS
            }
            return (
                RequestedFault(self.type, {**supported_parameters, "probability": self.toxicity, "order": self.order}),
            )
        fault_type, parameters = _TRANSLATORS[self.type](self.attributes)
        common_parameters = {"probability": self.toxicity, "direction": self.stream.lower(), "order": self.order}
        return (RequestedFault(fault_type, {**common_parameters, **parameters}),)


def _is_numeric(value: Any) -> bool:
    """Return whether a value is a number, a list of numbers, or a mapping of HTTP headers to numeric values.

    An example of such a header is `Retry-After`.
    """
    if isinstance(value, Mapping):
        return all(str(header_value).isdecimal() for header_value in value.values())
    elements = value if isinstance(value, list) else [value]
    return all(element is None or isinstance(element, int | float) for element in elements)


def parse_toxic(body: Any) -> Toxic:
    """Parse a toxic's name, type and stream. Raise UsageError if any of them is invalid.

    The result has the default attributes and toxicity. Call `with_attributes` to apply those in the body.
    """
    fields = object_fields(body)
    toxic_type = string_field(fields, "type")
    stream = string_field(fields, "stream", "downstream")
    if stream.lower() not in _STREAMS:
        raise invalid_stream()
    name = string_field(fields, "name") or f"{toxic_type}_{stream}"
    if toxic_type not in STANDARD_ATTRIBUTES and toxic_type not in EXTENSION_TYPES:
        raise invalid_type()
    if len(name) > MAX_TOXIC_NAME_LENGTH or not name.isprintable():
        raise bad_body(f"name is {format_value(name)}, expected at most {MAX_TOXIC_NAME_LENGTH} printable characters")
    return Toxic(
        name=name,
        type=toxic_type,
        stream=stream,
        toxicity=1,
        attributes=dict.fromkeys(STANDARD_ATTRIBUTES.get(toxic_type, ()), 0),
    )


def with_attributes(toxic: Toxic, body: Any) -> Toxic:
    """Return a copy of the toxic with the attributes and toxicity from a request body.

    Raise UsageError if those values are invalid.
    """
    fields = object_fields(body)
    toxicity = fields.get("toxicity", toxic.toxicity)
    if isinstance(toxicity, bool) or not isinstance(toxicity, int | float) or not 0 <= toxicity <= 1:
        raise bad_body(f"toxicity is {format_value(toxicity)}, expected a number from 0 to 1")
    if toxic.type in EXTENSION_TYPES:
        return replace(
            toxic, toxicity=toxicity, attributes=_merge_extension_attributes(toxic, fields.get("attributes", {}))
        )
    merged = {**toxic.attributes, **object_fields(fields.get("attributes", {}), "attributes")}
    attributes = {name: _integer_attribute(name, merged[name]) for name in STANDARD_ATTRIBUTES[toxic.type]}
    return replace(toxic, toxicity=toxicity, attributes=attributes)


def _merge_extension_attributes(toxic: Toxic, changes: Any) -> Json:
    """Return the attributes of an extension toxic with the changes applied, after validating them."""
    if not isinstance(changes, Mapping):
        raise bad_body(f"attributes is {format_value(changes)}, expected an object")
    if excluded := next((name for name in _EXCLUDED_PARAMETERS if name in changes), None):
        raise bad_body(f"toxics do not support the attribute {excluded}")
    attributes = {**toxic.attributes, **changes}
    try:
        parse_model_or_raise(FAULTS[toxic.type].parameters, attributes)
    except InvalidDocument as error:
        problem = error.details["problems"][-1]
        raise bad_body(f"{problem['path']}: {problem['message']}") from None
    return attributes


def _integer_attribute(name: str, value: Any) -> int:
    is_integer = isinstance(value, int) or (isinstance(value, float) and value.is_integer())
    if isinstance(value, bool) or not is_integer or not 0 <= value <= _MAX_INT64:
        raise bad_body(f"{name} is {format_value(value)}, expected a whole number from 0 to {_MAX_INT64}")
    return int(value)


Translation = tuple[str, dict[str, Any]]
"""A fault's type and its type-specific parameters. `Toxic.faults` adds the parameters common to all proxy faults."""


def _clamp_ms(milliseconds: float) -> float:
    """Limit a time to the longest delay that faults support."""
    return min(milliseconds, limits.MAX_FAULT_DELAY_MS)


def _translate_bandwidth(attributes: Mapping[str, int]) -> Translation:
    if attributes["rate"] == 0:  # No data passes, but none is lost.
        return "blackhole", {}
    return "bandwidth", {"kilobytesPerSecond": min(attributes["rate"], limits.MAX_TRAFFIC_BYTES // 1000)}


def _translate_slicer(attributes: Mapping[str, int]) -> Translation:
    average = min(max(1, attributes["average_size"]), _MAX_SLICE_BYTES)
    sizes = {"averageBytes": average, "variationBytes": min(attributes["size_variation"], average - 1)}
    return "slicer", {**sizes, "delayMs": _clamp_ms(attributes["delay"] / 1000)}


_TRANSLATORS: Final[dict[str, Callable[[Mapping[str, int]], Translation]]] = {
    "latency": lambda attributes: (
        "latency",
        {"latencyMs": _clamp_ms(attributes["latency"]), "jitterMs": _clamp_ms(attributes["jitter"])},
    ),
    "bandwidth": _translate_bandwidth,
    "slow_close": lambda attributes: ("slow_close", {"delayMs": _clamp_ms(attributes["delay"])}),
    "timeout": lambda attributes: (
        "blackhole",
        {"closeAfterMs": _clamp_ms(attributes["timeout"]), "afterwards": "close", "data": "dropped"},
    ),
    "reset_peer": lambda attributes: (
        "reset_peer",
        {"afterMs": _clamp_ms(attributes["timeout"]), "since": "firstByte"},
    ),
    "slicer": _translate_slicer,
    "limit_data": lambda attributes: ("limit_data", {"limitBytes": min(attributes["bytes"], limits.MAX_TRAFFIC_BYTES)}),
    "noop": lambda attributes: ("latency", {"probability": 0}),
}

DISABLING_FAULTS: Final = (
    RequestedFault("connection_refused", {"closeImmediately": True}),
    RequestedFault("blackhole", {"closeAfterMs": 0.001, "direction": "both"}),
)
"""The faults that disable a proxy: they refuse new connections and close the open ones at once."""
