"""The file of a suite with planned cells, and a system for the served peers to discover."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import pytest

from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.faults.results.service_map import ServiceMap
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.service_maps import map_of_links

SHOP_LINKS: Final = {"nginx": ["shop"], "shop": ["db", "cache", "billing"], "billing": ["db"]}


def suite_file(name: str = "staging", **spec: Any) -> dict[str, Any]:
    """Return a ChaosSuite."""
    return {"apiVersion": API_VERSION, "kind": "ChaosSuite", "metadata": {"name": name}, "spec": spec}


def show_system(served: ServedPeers, calls: Mapping[str, Sequence[str]], monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Let every watch find services with these dependencies. Return a list that gets the length of each watch."""
    watches: list[int] = []
    links = [f"{service} {dependency}" for service, dependencies in calls.items() for dependency in dependencies]

    async def watch(seconds: int) -> ServiceMap:
        watches.append(seconds)
        return map_of_links(*links)

    for peer in served.peers:
        monkeypatch.setattr(peer.service_mapper, "service_map", watch)
    return watches
