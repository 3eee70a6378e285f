"""Fixtures for network faults: two connected namespaces, with faults in one of them.

Every test must leave nftables and traffic control as they were, including the host's own tables and queueing
disciplines.
"""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.host.network_observations import FaultFactory
from tests.support.requirements import require

HOST_TABLE = """
table inet of_the_host {
    chain input { type filter hook input priority 0; policy accept;
        tcp dport 9 counter drop
    }
}
"""


@pytest.fixture
def hosts() -> Iterator[TwoHosts]:
    """Two connected hosts. The host `here` has an nftables table of its own."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    two_hosts = TwoHosts()
    try:
        two_hosts.run("nft", "-f", "-", text=HOST_TABLE)
        yield two_hosts
    finally:
        two_hosts.close()


@pytest.fixture
async def make(hosts: TwoHosts, tmp_path: Path) -> AsyncIterator[FaultFactory]:
    """A factory of faults in the namespace `here`. Teardown reverts them and checks that the network is unchanged."""
    before = hosts.look()
    faults: list[FaultDriver] = []

    def make_fault(name: str, **parameters: Any) -> FaultDriver:
        parameters.setdefault("namespace", {"name": hosts.here})
        faults.append(FaultDriver(name, parameters, tmp_path))
        return faults[-1]

    yield make_fault
    for fault in faults:
        await fault.revert()
    assert hosts.look() == before
