"""Tests that a peer without permission to change the network refuses a task before anything is changed."""

import pytest

from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, orchestration
from tests.support.requirements import require_programs


class PeerWithoutNetAdmin(PeerProcess):
    """A peer that runs as root but lacks CAP_NET_ADMIN."""

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return ["setpriv", "--bounding-set=-net_admin", *super().command(join, extra)]


@pytest.mark.parametrize("coordination", ["parallel", "leaderAssigned"])
@pytest.mark.root
def test_the_refusal_names_the_capability(cluster: Cluster, coordination: str) -> None:
    require_programs("setpriv")
    peer = cluster.peers["node-1"] = PeerWithoutNetAdmin("node-1", cluster.root).start()
    cluster.wait_ready()
    step = {"name": "s", "scenario": "partition", "durationSeconds": 5, "parameters": {"hosts": "192.0.2.1"}}
    with pytest.raises(ApiError, match=r"cannot inject the fault partition: .*CAP_NET_ADMIN") as refused:
        peer.post("/api/v1/tasks", {"document": orchestration(coordination, [step])})
    assert refused.value.status == 409
    assert peer.get("/api/v1/tasks")["tasks"] == []
