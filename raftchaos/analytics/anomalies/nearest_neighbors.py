"""Finds the nearest neighbor of each point in a sequence, among a sliding window of the points before it.

The search is exact. It uses a k-d tree (J. Friedman, J. Bentley & R. Finkel, ACM TOMS 3, 1977), through which all
queries pass together. SciPy's tree cannot restrict each query to its own window.

Each point is first compared with the others of its leaf, which usually include a close one. A second pass takes it to
every other leaf whose bounding box is closer than the nearest point so far, and has points in its window.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.series import Floats, Indices

_LEAF_SIZE: Final = 128
"""Smaller leaves save comparisons, but take more calls of NumPy."""


class _Node(NamedTuple):
    """A node of the tree. A leaf has no children."""

    positions: Indices
    """The positions of its points in the sequence, in ascending order."""
    low: Floats
    high: Floats
    """The corners of the points' bounding box, with the shape (dimensions, 1)."""
    children: tuple[_Node, ...]

    def leaves(self) -> Iterator[_Node]:
        if not self.children:
            yield self
        for child in self.children:
            yield from child.leaves()


def nearest_squared_distances(points: Floats, first_query: int, min_lag: int, max_lag: int) -> Floats:
    """Return the squared Euclidean distance from each point, from `first_query` on, to its nearest earlier neighbor.

    The neighbors of a point are those from `min_lag` to `max_lag` positions before it. If it has none, the distance is
    infinite.

    Args:
        points: Finite coordinates, with the shape (dimensions, n). n is at least 1.
    """
    return _Search(points, min_lag, max_lag).run(first_query)


def _build_tree(points: Floats, positions: Indices) -> _Node:
    """Halve the points along their widest dimension, until the parts are small enough."""
    coordinates = points.take(positions, axis=1)
    low = coordinates.min(axis=1, keepdims=True)
    high = coordinates.max(axis=1, keepdims=True)
    if len(positions) <= _LEAF_SIZE:
        return _Node(positions, low, high, ())
    keys = coordinates[(high - low).argmax()]
    middle = len(keys) // 2
    median = np.partition(keys, middle)[middle]
    is_lower = keys < median
    # Ties are split by position, so that equal points share their leaf with those just before them.
    is_lower[(keys == median).nonzero()[0][: middle - np.count_nonzero(is_lower)]] = True
    halves = (_build_tree(points, positions.compress(is_lower)), _build_tree(points, positions.compress(~is_lower)))
    return _Node(positions, low, high, halves)


class _Search:
    """The state of one search. A query is the position of a point whose neighbor is sought."""

    def __init__(self, points: Floats, min_lag: int, max_lag: int) -> None:
        self._points = points
        self._min_lag = min_lag
        self._max_lag = max_lag
        self._nearest = np.full(points.shape[1], np.inf)
        """The squared distance from each point to the nearest neighbor that has been found."""
        self._own_leaf = np.zeros(points.shape[1], np.intp)
        """The first position in the leaf of each point, which identifies that leaf."""

    def run(self, first_query: int) -> Floats:
        positions = np.arange(len(self._nearest))
        root = _build_tree(self._points, positions)
        for leaf in root.leaves():
            self._own_leaf[leaf.positions] = leaf.positions[0]
            self._compare(leaf.positions[leaf.positions >= first_query], leaf)
        self._visit(root, positions[first_query:])
        return self._nearest[first_query:]

    def _visit(self, node: _Node, queries: Indices) -> None:
        """Search a subtree for those of the ascending queries that may have a nearer point in it."""
        first = queries.searchsorted(node.positions[0] + self._min_lag)
        stop = queries.searchsorted(node.positions[-1] + self._max_lag, side="right")
        queries = queries[first:stop]
        coordinates = self._points.take(queries, axis=1)
        raised = np.maximum(coordinates, node.low)
        nearest_in_box = np.minimum(raised, node.high)
        offsets = coordinates - nearest_in_box
        queries = queries.compress(_squared_lengths(offsets) < self._nearest.take(queries))
        if not len(queries):
            return
        for child in node.children:
            self._visit(child, queries)
        if not node.children:
            self._compare(queries.compress(self._own_leaf.take(queries) != node.positions[0]), node)

    def _compare(self, queries: Indices, leaf: _Node) -> None:
        """Compare each query with the points of a leaf that are in its window."""
        offsets = self._points.take(leaf.positions, axis=1)[:, :, None] - self._points.take(queries, axis=1)[:, None, :]
        distances = _squared_lengths(offsets)
        candidates = leaf.positions[:, None]
        distances[(candidates > queries - self._min_lag) | (candidates < queries - self._max_lag)] = np.inf
        self._nearest[queries] = np.minimum(self._nearest.take(queries), distances.min(axis=0))


def _squared_lengths(offsets: Floats) -> Floats:
    """Return the sums of squares over the first axis, and overwrite `offsets`.

    The terms are always added in the same order, so rounding cannot make a box seem farther than a point inside it.
    """
    offsets *= offsets
    total: Floats = offsets[0]
    for squares in offsets[1:]:
        total += squares
    return total
