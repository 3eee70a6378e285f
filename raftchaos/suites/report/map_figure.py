"""Draws the map of the services as SVG. Each link has the color and the sign of its worst result."""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from raftchaos.client.messages.suite_summary import LinkResult, LinkStatus
from raftchaos.reports import document as model
from raftchaos.reports.html import COLORS
from raftchaos.reports.markup import Markup, join, tag
from raftchaos.reports.text import count_of
from raftchaos.suites.report.labels import on_one_line, row_name
from raftchaos.suites.report.map_layout import Edge, Layout, lay_out


class _Look(NamedTuple):
    tone: str
    sign: str
    words: str


_LOOKS: Final = {
    LinkStatus.FAILED: _Look("failed", "✕", "failed"),
    LinkStatus.WEAKER: _Look("inconclusive", "↓", "became weaker"),
    LinkStatus.ACCEPTED: _Look("observed", "~", "failed as accepted"),
    LinkStatus.PARTLY_TESTED: _Look("inconclusive", "?", "partly tested"),
    LinkStatus.UNTESTED: _Look("unknown", "–", "not tested"),
    LinkStatus.GONE: _Look("unknown", "∅", "gone"),
    LinkStatus.PASSED: _Look("passed", "✓", "passed"),
}
_NEEDS_FIX: Final = "needs a fix"
_DASHED: Final = (LinkStatus.PARTLY_TESTED, LinkStatus.UNTESTED, LinkStatus.GONE)
_MAX_OVERVIEW_LINKS: Final = 16
"""More links than this cannot be told apart beside the top sentences."""
_MAX_LINKS: Final = 400
"""Beyond this, a map is a tangle that takes long to draw. The matrix still has every link."""
_SIGN_PROGRESS: Final = (0.5, 0.3, 0.7, 0.2)
"""The places along a link at which its sign may stand, the best first."""
_MAX_NAME_LENGTH: Final = 26
# All lengths are in pixels.
_MAX_UPRIGHT_WIDTH: Final = 560
"""A wider map would have to shrink too much for a phone, so its layers become columns."""
_CHARACTER_WIDTH: Final = 7.8
_BOX_PADDING: Final = 26
_BOX_HEIGHT: Final = 30
_ARROW_LENGTH: Final = 8
_SIGN_RADIUS: Final = 9
_MAX_PORT_DISTANCE: Final = 26

type _Point = tuple[float, float]
"""A position along the direction of the calls, and across it."""


def overview(links: Sequence[LinkResult], weak_services: Collection[str]) -> model.Block:
    """Return the map for the top of the page. That of a large system has only the most urgent links."""
    shown = links
    hint = ""
    if len(links) > _MAX_OVERVIEW_LINKS:
        urgent = [link for link in links if link.status in (LinkStatus.FAILED, LinkStatus.WEAKER)]
        shown = (urgent or [link for link in links if link.status is not LinkStatus.PASSED] or links)[
            :_MAX_OVERVIEW_LINKS
        ]
        hint = f"The worst {len(shown)} of {len(links)} links"
    blocks: list[model.Block] = [model.Figure(_figure(shown, weak_services)), model.note(hint)] if links else []
    return model.HtmlOnly(model.Section("Who calls whom", blocks, css_class="map"))


def whole_map(links: Sequence[LinkResult], weak_services: Collection[str]) -> list[model.Block]:
    """Return the folded map of a system that is too large for the `overview`."""
    if not _MAX_OVERVIEW_LINKS < len(links) <= _MAX_LINKS:
        return []
    label = f"The whole map, with {count_of(len(links), 'link')}"
    return [model.HtmlOnly(model.Folded(label, [model.Figure(_figure(links, weak_services))], "map whole"))]


class _Frame(NamedTuple):
    """The direction and the measures of a map."""

    layout: Layout
    is_upright: bool
    """Whether the calls go from the top down, and not from left to right."""
    box_depth: float
    """The extent of each box along the direction of the calls."""
    layer_distance: float

    def center(self, layer: int) -> float:
        """Return the position of a layer along the direction of the calls."""
        return _SIGN_RADIUS + self.box_depth / 2 + layer * self.layer_distance

    def on_page(self, point: _Point) -> _Point:
        """Return the x and the y of a point."""
        return (point[1], point[0]) if self.is_upright else point

    def box_breadth(self, service: str) -> float:
        """Return the extent of a service's box across the direction of the calls."""
        return _box_width(service) if self.is_upright else _BOX_HEIGHT


def _figure(links: Sequence[LinkResult], weak_services: Collection[str]) -> Markup:
    services = sorted({name for link in links for name in (link.service, link.dependency) if name is not None})
    by_edge = {(link.service, link.dependency): link for link in links if link.dependency not in (None, link.service)}
    edges = sorted((service, dependency) for service, dependency in by_edge if dependency is not None)
    frame = _Frame(lay_out(services, edges, _box_width, gap=30), True, _BOX_HEIGHT, _BOX_HEIGHT + 54)
    if frame.layout.breadth > _MAX_UPRIGHT_WIDTH:
        width = max(map(_box_width, services))
        frame = _Frame(lay_out(services, edges, lambda _: _BOX_HEIGHT, gap=10), False, width, width + 130)
    routes = _routes(frame)
    # Later elements cover earlier ones, and the links come with the most urgent first.
    drawn = [
        (link, routes[service, dependency])
        for (service, dependency), link in reversed(by_edge.items())
        if dependency is not None
    ]
    sign_places = _sign_places([points for _, points in drawn])
    own_results = {link.service: link for link in reversed(links) if link.dependency in (None, link.service)}
    length = frame.center(frame.layout.layer_count - 1) + frame.center(0)
    width, height = frame.on_page((length, frame.layout.breadth))
    picture = tag(
        "svg",
        *(_line(frame, link, points) for link, points in drawn),
        *(_box(frame, service, own_results.get(service), is_weak=service in weak_services) for service in services),
        *(_sign(link, frame.on_page(place)) for (link, _), place in zip(drawn, sign_places, strict=True)),
        viewBox=f"0 0 {width:.0f} {height:.0f}",
        width=round(width),
        role="img",
        aria_label="The map of the services. The table of results has the same links.",
    )
    statuses = {link.status for link in links}
    keys = [
        tag("li", tag("i", look.sign), look.words, class_=look.tone)
        for status, look in _LOOKS.items()
        if status in statuses
    ]
    if any(service in weak_services for service in services):
        keys.append(tag("li", tag("i"), _NEEDS_FIX, class_="weak"))
    return join(picture, tag("ul", *keys, class_="legend"))


def _routes(frame: _Frame) -> Mapping[Edge, Sequence[_Point]]:
    """Return the ends of each link's curves. Links meet a box side by side, in an order in which they do not cross."""
    ends: dict[tuple[str, int], list[tuple[float, Edge]]] = defaultdict(list)
    directions = {}
    for edge, route in frame.layout.routes.items():
        directions[edge] = route[1].layer - route[0].layer
        ends[edge[0], directions[edge]].append((route[1].offset, edge))
        ends[edge[1], -directions[edge]].append((route[-2].offset, edge))
    ports = {}
    for (service, side), attached in ends.items():
        place = frame.layout.places[service]
        distance = min(_MAX_PORT_DISTANCE, frame.box_breadth(service) / (len(attached) + 1))
        for index, (_, edge) in enumerate(sorted(attached)):
            shift = (index - (len(attached) - 1) / 2) * distance
            ports[service, edge] = (frame.center(place.layer) + side * frame.box_depth / 2, place.offset + shift)
    routes = {}
    for edge, route in frame.layout.routes.items():
        points = [ports[edge[0], edge]]
        for bend in route[1:-1]:
            half = directions[edge] * frame.box_depth / 2
            points += [(frame.center(bend.layer) - half, bend.offset), (frame.center(bend.layer) + half, bend.offset)]
        routes[edge] = [*points, ports[edge[1], edge]]
    return routes


def _line(frame: _Frame, link: LinkResult, points: Sequence[_Point]) -> Markup:
    def at(along: float, across: float) -> str:
        return "{:.1f},{:.1f}".format(*frame.on_page((along, across)))

    tip, across = points[-1]
    base = tip - _ARROW_LENGTH if tip > points[0][0] else tip + _ARROW_LENGTH
    curve = f"M{at(*points[0])}"
    for start, end in pairwise([*points[:-1], (base, across)]):
        middle = (start[0] + end[0]) / 2
        curve += f"C{at(middle, start[1])} {at(middle, end[1])} {at(*end)}"
    arrow = f"M{at(tip, across)}L{at(base, across - _ARROW_LENGTH / 2)} {at(base, across + _ARROW_LENGTH / 2)}Z"
    tone = _LOOKS[link.status].tone
    return tag(
        "g",
        tag(
            "path",
            d=curve,
            fill="none",
            stroke=COLORS[tone],
            stroke_dasharray="5 4" if link.status in _DASHED else None,
        ),
        tag("path", d=arrow, fill=COLORS[tone], class_="arrow"),
        class_=f"link {tone}",
    )


def _sign_places(routes: Sequence[Sequence[_Point]]) -> list[_Point]:
    """Return a place on each link: its first bend, where no other link can be, or else one that is still free."""
    places: list[_Point] = []
    for points in routes:
        start, end = points if len(points) == 2 else points[1:3]
        candidates = [_on_curve(start, end, progress) for progress in _SIGN_PROGRESS]
        free = (place for place in candidates if all(math.dist(place, other) > 2 * _SIGN_RADIUS for other in places))
        places.append(next(free, candidates[0]))
    return places


def _on_curve(start: _Point, end: _Point, progress: float) -> _Point:
    """Return a point of the cubic Bézier curve that `_line` draws, from 0 at its start to 1 at its end."""
    along = 1.5 * progress * (1 - progress) + progress**3
    across = progress**2 * (3 - 2 * progress)
    return start[0] + along * (end[0] - start[0]), start[1] + across * (end[1] - start[1])


def _sign(link: LinkResult, center: _Point) -> Markup:
    look = _LOOKS[link.status]
    counts = f", {link.passed} of {count_of(link.total, 'test')} passed" if link.total else ""
    name = on_one_line(link.service) if link.dependency is None else row_name(link.service, link.dependency)
    return tag(
        "g",
        tag("title", f"{name}: {look.words}{counts}"),
        tag("circle", cx=center[0], cy=center[1], r=_SIGN_RADIUS, fill=COLORS[look.tone]),
        tag("text", look.sign, x=center[0], y=center[1], text_anchor="middle", dominant_baseline="central"),
        class_=f"sign {look.tone}",
    )


def _box(frame: _Frame, service: str, own_result: LinkResult | None, *, is_weak: bool) -> Markup:
    place = frame.layout.places[service]
    x, y = frame.on_page((frame.center(place.layer), place.offset))
    width, height = frame.on_page((frame.box_depth, frame.box_breadth(service)))
    outline = {"x": x - width / 2, "y": y - height / 2, "width": width, "height": height}
    box = tag(
        "g",
        tag("title", on_one_line(service) + (f" {_NEEDS_FIX}" if is_weak else "")),
        tag("rect", **outline, rx=6, fill=COLORS["card"], stroke=COLORS["soft"]),
        tag("text", _short_name(service), x=x, y=y, text_anchor="middle", dominant_baseline="central"),
        class_="service weak" if is_weak else "service",
    )
    # The sign is only about the service's own instances, but a green one would seem to clear the whole service.
    if own_result is None or (is_weak and own_result.status is LinkStatus.PASSED):
        return box
    return join(box, _sign(own_result, (x + width / 2 - 4, y - height / 2 + 2)))


def _short_name(service: str) -> str:
    name = on_one_line(service)
    half = _MAX_NAME_LENGTH // 2
    return name if len(name) <= _MAX_NAME_LENGTH else f"{name[: half - 1]}…{name[-half:]}"


def _box_width(service: str) -> float:
    return _CHARACTER_WIDTH * len(_short_name(service)) + _BOX_PADDING
