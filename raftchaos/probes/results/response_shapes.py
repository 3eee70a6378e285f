"""The *shape* of HTTP responses: the properties that all good responses to one request have in common.

The shapes of the responses before an experiment's first fault form its *response baseline*, with which all later
responses are compared (see `raftchaos.probes.http.response_checks`). One response has a shape, and merging shapes keeps
only what they have in common. A baseline can therefore be collected piece by piece, on any number of nodes.

Shapes come from a sandboxed process and end up in the replicated log. Their size is therefore bounded, and they contain
no identifiers, query strings or text of a body.
"""

from collections.abc import Iterable, Mapping
from enum import IntFlag, auto
from itertools import zip_longest
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64, Count, Record

MAX_VARIANTS: Final = 3
"""The number of different HTTP redirect targets or media types that a shape lists. More are replaced by a wildcard."""
MAX_LABEL_LENGTH: Final = 60
"""The maximum length of an HTTP redirect target, a media type or an end marker."""
MAX_FINGERPRINT_LENGTH: Final = 128
WILDCARD: Final = "*"
"""The last character of a label that matches every label with the same beginning."""
MAX_SHAPE_BYTES: Final = 768
"""An upper bound on the size of an encoded shape, including the overhead of `TaskBaselines`."""
MAX_DERIVED_TIMEOUT_SECONDS: Final = 60.0
"""The longest timeout that a probe can have."""
DERIVED_TIMEOUT_BYTES: Final = 128 + 4 * limits.MAX_NAME_LENGTH
"""An upper bound on the encoded size of `TaskBaselines` without shapes, for each entry of its `timeouts`."""
_MAX_STATUSES: Final = 16
"""The number of statuses that a shape lists. A real endpoint uses two or three."""

_Label = Annotated[str, Meta(max_length=MAX_LABEL_LENGTH, pattern=r"^[ -~]*\Z")]
_Labels = Annotated[tuple[_Label, ...], Meta(max_length=MAX_VARIANTS)]
_Status = Annotated[int, Meta(ge=0, le=999)]


class ErrorSignKind(IntFlag):
    """The kinds of signs of an error that a response can have apart from its status. The values are stored."""

    ERROR_FIELD = auto()
    ERROR_DETAIL = auto()
    NO_SUCCESS = auto()
    ERROR_STATUS = auto()
    ERROR_CODE = auto()
    ERROR_MESSAGE = auto()
    ERROR_EVENT = auto()
    ERROR_PARAMETER = auto()
    ERROR_HEADING = auto()
    PASSWORD_FIELD = auto()
    UNFINISHED_COMPRESSION = auto()


class BodyShape(Record, frozen=True, array_like=True):
    """The properties that the bodies of some responses have in common."""

    media_types: _Labels
    """The media types, such as `text/html`. An empty string stands for a response without one."""
    has_content: bool = False
    """Whether no body was empty."""
    is_json: bool = False
    """Whether every body was valid JSON."""
    end_marker: _Label = ""
    """The marker with which every body ended, such as `</html>` or the final event of a stream. Empty if none."""
    length: Count = 0
    """The length in bytes of the plain text that all bodies consisted of, or 0 if there is no such text."""
    fingerprint: Annotated[str, Meta(max_length=MAX_FINGERPRINT_LENGTH, pattern=r"^[0-3]*\Z")] = ""
    """A digest of that text, from which its prefixes can be recognized."""
    ends_with_newline: bool = False
    """Whether that text ends with a line break."""

    def merged_with(self, other: BodyShape) -> BodyShape:
        """Return the properties that both shapes have in common."""
        is_same_text = (self.length, self.fingerprint) == (other.length, other.fingerprint)
        return BodyShape(
            media_types=_merge_labels((*self.media_types, *other.media_types)),
            has_content=self.has_content and other.has_content,
            is_json=self.is_json and other.is_json,
            end_marker=self.end_marker if self.end_marker == other.end_marker else "",
            length=self.length if is_same_text else 0,
            fingerprint=self.fingerprint if is_same_text else "",
            ends_with_newline=is_same_text and self.ends_with_newline and other.ends_with_newline,
        )


class ResponseShape(Record, frozen=True, array_like=True):
    """The properties of one or more responses to the same request."""

    statuses: Annotated[tuple[_Status, ...], Meta(max_length=_MAX_STATUSES)]
    redirects: _Labels = ()
    """The targets of the HTTP redirects, with placeholders instead of identifiers, such as `/orders/{id}`."""
    body: BodyShape | None = None
    """The shape of the bodies, or None if all responses were HTTP redirects, whose bodies do not matter."""
    error_signs: Count = 0
    """The union of the `ErrorSignKind` flags of all responses. Such signs are usual for this request."""
    count: Count = 1
    """The number of responses."""

    def merged_with(self, other: ResponseShape) -> ResponseShape:
        """Return the shape of the responses of both shapes."""
        return ResponseShape(
            statuses=tuple(sorted({*self.statuses, *other.statuses})[:_MAX_STATUSES]),
            redirects=_merge_labels((*self.redirects, *other.redirects)),
            body=self.body.merged_with(other.body) if self.body and other.body else self.body or other.body,
            error_signs=self.error_signs | other.error_signs,
            count=min(self.count + other.count, MAX_INT64),
        )


ResponseBaseline = Annotated[tuple[ResponseShape | None, ...], Meta(max_length=limits.MAX_SEQUENCE_REQUESTS)]
"""The shapes of the good responses of one probe or load, in the order of the requests of its sequence.

A request that has had no good response has None, or is left out if it is at the end.
"""


class TaskBaselines(Record, frozen=True, omit_defaults=True):
    """The response baselines of all probes and loads of an experiment, in the order of the document."""

    probes: tuple[ResponseBaseline, ...] = ()
    loads: tuple[ResponseBaseline, ...] = ()
    timeouts: Mapping[str, Annotated[float, Meta(gt=0, le=MAX_DERIVED_TIMEOUT_SECONDS)]] = {}
    """The timeout in seconds of each probe that derives it from its baseline, by the name of the probe."""


def merge_baselines(first: ResponseBaseline, second: ResponseBaseline) -> ResponseBaseline:
    """Return the baseline of the responses of both baselines."""
    return tuple(
        shape.merged_with(other) if shape and other else shape or other for shape, other in zip_longest(first, second)
    )


def matches_label(patterns: Iterable[str], label: str) -> bool:
    """Return whether an HTTP redirect target or media type is among `patterns`, which may end with `WILDCARD`."""
    return any(
        label.startswith(pattern.removesuffix(WILDCARD)) if pattern.endswith(WILDCARD) else label == pattern
        for pattern in patterns
    )


def _merge_labels(labels: Iterable[str]) -> tuple[str, ...]:
    """Return at most `MAX_VARIANTS` patterns that match all labels.

    Too many labels are generalized from their ends: `/posts/red-fox` first becomes `/posts/*`, and then `/*`.
    """
    patterns = _without_redundant(set(labels))
    depth = max((pattern.count("/") for pattern in patterns), default=0)
    while len(patterns) > MAX_VARIANTS:
        patterns = _without_redundant({_generalize(pattern, depth) for pattern in patterns})
        depth -= 1
    return tuple(sorted(patterns))


def _generalize(label: str, depth: int) -> str:
    """Replace everything after the first `depth` slashes by a wildcard, unless the label has fewer slashes."""
    segments = label.split("/")
    if len(segments) <= depth:
        return label
    prefix = "".join(f"{segment}/" for segment in segments[:depth])
    return prefix[: MAX_LABEL_LENGTH - len(WILDCARD)] + WILDCARD


def _without_redundant(patterns: set[str]) -> set[str]:
    """Remove each pattern that a shorter or equally long wildcard pattern matches."""
    return {
        pattern
        for pattern in patterns
        if not matches_label((other for other in patterns - {pattern} if len(other) <= len(pattern)), pattern)
    }
