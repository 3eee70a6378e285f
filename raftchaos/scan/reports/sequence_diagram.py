"""Draw a timeline as a sequence diagram in SVG, with a lifeline for the service and one for each dependency."""

from collections.abc import Sequence
from typing import Final

from raftchaos.reports.markup import Markup, tag
from raftchaos.scan.reports.details import event_label
from raftchaos.scan.results.finding_details import TimelineEvent

# The geometry, in the units of the view box.
_WIDTH: Final = 560
_SERVICE_X: Final = 66
_LAST_LIFELINE_X: Final = 500
_HEADER_HEIGHT: Final = 22
_ROW_HEIGHT: Final = 32
_GAP: Final = 6
_LINE_HEIGHT: Final = 12
_ARROWHEAD: Final = "m-7 -4 l7 4 l-7 4"


def sequence_diagram(title: str, events: Sequence[TimelineEvent], dependencies: Sequence[str]) -> Markup:
    """Return a figure of the events. Diagrams with the same `dependencies` have their lifelines in the same places."""
    spacing = (_LAST_LIFELINE_X - _SERVICE_X) / len(dependencies)
    positions = {name: _SERVICE_X + spacing * number for number, name in enumerate(dependencies, start=1)}
    height = _HEADER_HEIGHT + _ROW_HEIGHT * len(events) + _LINE_HEIGHT + _GAP
    elements = []
    for name, x in [("service", _SERVICE_X), *positions.items()]:
        elements.append(tag("text", name, x=x, y=_HEADER_HEIGHT - _GAP, class_="participant"))
        elements.append(tag("line", x1=x, x2=x, y1=_HEADER_HEIGHT, y2=height, class_="grid"))
    for number, event in enumerate(events, start=1):
        elements.append(_message(event, positions.get(event.dependency), _HEADER_HEIGHT + _ROW_HEIGHT * number))
    return tag("figure", tag("figcaption", title), tag("svg", *elements, viewBox=f"0 0 {_WIDTH} {height}"))


def _message(event: TimelineEvent, target_x: float | None, y: int) -> Markup:
    parts = [
        tag("title", event.text),
        tag("text", f"{event.offset_ms} ms", x=_SERVICE_X - _GAP, y=y - _GAP, text_anchor="end"),
        tag("text", event_label(event), x=_SERVICE_X + _GAP, y=y - _GAP, class_="label"),
    ]
    if target_x is not None:
        parts.append(tag("path", d=f"M{_SERVICE_X} {y} H{target_x:.0f} {_ARROWHEAD}"))
        parts.append(tag("text", event.fault, x=target_x - _GAP, y=y + _LINE_HEIGHT, text_anchor="end"))
    return tag("g", *parts, class_="faulted" if event.fault else None)
