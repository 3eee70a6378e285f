"""Arranges a call graph in layers, callers first, by the method of Sugiyama, Tagawa and Toda (1981).

A link that skips layers gets a *bend* in each of them, which takes its place there like a service. So no line crosses a
box. The order within a layer follows the mean position of the neighbors, which removes most crossings of lines.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from statistics import fmean
from typing import Final, NamedTuple

type Edge = tuple[str, str]
"""A caller and its dependency, which differ."""
type _Vertex = str | tuple[Edge, int]
"""A service, or the bend of a link in a layer."""

_SWEEPS: Final = 4
"""Further sweeps rarely remove another crossing."""


class Place(NamedTuple):
    """The center of a service or of a bend."""

    layer: int
    offset: float
    """The distance from the start of the layer."""


class Layout(NamedTuple):
    """Where the services and the links go."""

    places: Mapping[str, Place]
    routes: Mapping[Edge, Sequence[Place]]
    """The places through which each link leads, from its caller to its dependency."""
    layer_count: int
    breadth: float
    """The length of the longest layer."""


def lay_out(services: Sequence[str], edges: Sequence[Edge], size_of: Callable[[str], float], gap: float) -> Layout:
    """Return the layout of one or more services. `size_of` gives their extent in a layer, `gap` their distance."""
    layer_of: dict[_Vertex, int] = dict(_assign_layers(services, edges).items())
    paths: dict[Edge, list[_Vertex]] = {}
    neighbors: dict[_Vertex, list[_Vertex]] = defaultdict(list)
    for edge in edges:
        first, last = layer_of[edge[0]], layer_of[edge[1]]
        step = 1 if last > first else -1
        bends: dict[_Vertex, int] = {(edge, layer): layer for layer in range(first + step, last, step)}
        layer_of |= bends
        paths[edge] = [edge[0], *bends, edge[1]]
        for one, other in pairwise(paths[edge]):
            neighbors[one].append(other)
            neighbors[other].append(one)
    layers: list[list[_Vertex]] = [[] for _ in range(max(layer_of.values()) + 1)]
    for vertex, layer in layer_of.items():
        layers[layer].append(vertex)
    sizes = {vertex: gap + (size_of(vertex) if isinstance(vertex, str) else 0) for vertex in layer_of}
    breadth = max(sum(sizes[vertex] for vertex in layer) for layer in layers)
    offsets: dict[_Vertex, float] = {}
    for vertices in layers:
        offsets |= _spread(vertices, sizes, breadth)
    for sweep in range(_SWEEPS):
        step = 1 if sweep % 2 else -1
        for layer in range(len(layers))[::step]:
            wishes = {}
            for vertex in layers[layer]:
                fixed = [offsets[other] for other in neighbors[vertex] if layer_of[other] == layer - step]
                wishes[vertex] = fmean(fixed) if fixed else offsets[vertex]
            layers[layer].sort(key=wishes.__getitem__)
            offsets |= _spread(layers[layer], sizes, breadth)
    places = {vertex: Place(layer, offsets[vertex]) for vertex, layer in layer_of.items()}
    return Layout(
        places={service: places[service] for service in services},
        routes={edge: [places[vertex] for vertex in path] for edge, path in paths.items()},
        layer_count=len(layers),
        breadth=breadth,
    )


def _assign_layers(services: Sequence[str], edges: Sequence[Edge]) -> dict[str, int]:
    """Put each service below all of its callers. A cycle is broken at the service with the fewest callers left."""
    callers: dict[str, set[str]] = {service: set() for service in services}
    dependencies: dict[str, set[str]] = {service: set() for service in services}
    for caller, dependency in edges:
        callers[dependency].add(caller)
        dependencies[caller].add(dependency)
    layers: dict[str, int] = {}
    unplaced_callers = {service: len(callers[service]) for service in services}
    while unplaced_callers:
        service = min(unplaced_callers, key=unplaced_callers.__getitem__)
        del unplaced_callers[service]
        placed = (callers[service] | dependencies[service]) & layers.keys()
        layers[service] = max((layers[other] + 1 for other in placed), default=0)
        for dependency in dependencies[service] & unplaced_callers.keys():
            unplaced_callers[dependency] -= 1
    # A service that nobody calls, such as a worker, moves down to its dependencies.
    for service in services:
        if dependencies[service] and not callers[service]:
            layers[service] = min(layers[dependency] for dependency in dependencies[service]) - 1
    return layers


def _spread(layer: Sequence[_Vertex], sizes: Mapping[_Vertex, float], breadth: float) -> dict[_Vertex, float]:
    """Return the centers of a layer's vertices, which share its free space evenly."""
    slack = (breadth - sum(sizes[vertex] for vertex in layer)) / max(len(layer), 1)
    offsets = {}
    start = 0.0
    for vertex in layer:
        offsets[vertex] = start + (sizes[vertex] + slack) / 2
        start += sizes[vertex] + slack
    return offsets
