"""Types that the tests of the web console share."""

from __future__ import annotations

from collections.abc import Callable

from tests.support.processes.cluster_driver import Cluster

ConsoleLinkFactory = Callable[[Cluster], str]
"""The type of the `link` fixture, which starts a console for a cluster and returns its URL."""
