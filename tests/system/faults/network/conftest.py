"""Two namespaces on a wire, and faults in one of them.

Every test leaves nftables and traffic control as they were, the tables and disciplines of the host among them.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.host.network_observations import FaultFactory

HOST_TABLE = """
table inet of_the_host {
    chain input { type filter hook input priority 0; policy accept;
        tcp dport 9 counter drop
    }
}
"""


@pytest.fixture
def hosts(require: Callable[[bool, str], None]) -> Iterator[TwoHosts]:
    """Two hosts; the host of `here` has a table of its own."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    made = TwoHosts()
    try:
        made.run("nft", "-f", "-", text=HOST_TABLE)
        yield made
    finally:
        made.close()


@pytest.fixture
async def make(hosts: TwoHosts, tmp_path: Path) -> AsyncIterator[FaultFactory]:
    """Makes faults in the namespace `here`; takes them back and compares what is there with what was."""
    before = hosts.look()
    made: list[FaultDriver] = []

    def one(name: str, **parameters: Any) -> FaultDriver:
        parameters.setdefault("namespace", {"name": hosts.here})
        made.append(FaultDriver(name, parameters, tmp_path))
        return made[-1]

    yield one
    for each in made:
        await each.revert()
    assert hosts.look() == before
