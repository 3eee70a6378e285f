"""The scenario of the folder `with-plan`: a suite that is planned from real services, with a check, and one run of it.

The peer stores what discovery has seen. So it runs in namespaces of its own, which needs root.
"""

import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from tests.data.writers.peer_files import write_peer_files
from tests.data.writers.suites import finish_run, save_suite, stored_responses
from tests.support import rtnetlink
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.services.service_chain import service_chain, steady_requests

_UNSHARE: Final = ("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit', "sh")
"""The shell is the first process of the namespace, which has to reap the orphans."""
_SKIPPED: Final = (
    {"event": "errors"},
    {"event": "long outage"},
    {"event": "failover"},
    {"service": "front", "event": "slow"},
    {"service": "shop", "event": "short outage"},
)


def write_planned_suite(target: Path) -> None:
    """Run the scenario in new namespaces, and save the peer's files in a new folder."""
    subprocess.run([*_UNSHARE, sys.executable, "-m", __name__, target], cwd=REPOSITORY_ROOT, check=True)


def _run_planned_suite(cluster: Cluster, _shop: Shop) -> dict[str, Any]:
    """Test one event on each of two links. The shop claims to work without the database, and fails that test."""
    peer = cluster["node-1"]
    with (
        tempfile.TemporaryDirectory() as folder,
        service_chain(Path(folder), ["front", "shop", "db"]) as (front_port, *_),
        steady_requests(front_port),
    ):
        save_suite(
            peer,
            "planned",
            services={"front": {"dependencies": ["shop"]}, "shop": {"dependencies": ["db"], "optional": ["db"]}},
            checks=[{"url": f"http://127.0.0.1:{front_port}/"}],
            never=["billing"],
            skip=_SKIPPED,
            accepted=[{"service": "shop", "dependency": "db", "event": "slow", "reason": "No cache yet."}],
        )
        finish_run(peer, "planned", "first")
    cells = peer.get("/api/v1/suite-runs/first")["cells"]
    assert sorted(cell["verdict"] for cell in cells) == ["failed", "passed"], cells
    responses = stored_responses(peer, ("matrix", "suite-runs/first", "suites/planned/document"))
    for cell in cells:
        path = f"tasks/{cell['task']}/report"
        responses[path] = {"timeline": peer.get(f"/api/v1/{path}", timeout=60)["timeline"]}
    return {"responses": responses}


if __name__ == "__main__":
    rtnetlink.bring_up("lo")
    write_peer_files(Path(sys.argv[1]), _run_planned_suite, omitted_files=("recording", "readings"))
