"""Real peers run a suite past the expiry of its token, and report its problems in the status, metrics and notices."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.processes.cluster_driver import Cluster, Shop, Upstream, orchestration, outage, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import curl, write_trusted_cas
from tests.support.services.webhook_receiver import SIGNING_KEY, WebhookReceiver, write_private_file


@pytest.fixture
def hook() -> Iterator[WebhookReceiver]:
    receiver = WebhookReceiver()
    yield receiver
    receiver.close()


@pytest.fixture
def shop(tmp_path: Path, hook: WebhookReceiver) -> Iterator[Shop]:
    cluster = Cluster(tmp_path)
    secret_file = write_private_file(tmp_path / "pager.key", SIGNING_KEY)
    notifier = {"name": "pager", "type": "webhook", "url": hook.url, "secret-file": secret_file, "only": "failures"}
    cluster.config = {"notifiers": [notifier]}
    shop = Shop(cluster, Upstream())
    try:
        yield shop.start(3)
    finally:
        shop.close()
        cluster.end()


def suite_document(shop: Shop, **spec: Any) -> dict[str, Any]:
    """Return a suite of one cell, whose failure is accepted."""
    page = {"url": f"http://127.0.0.1:{shop.ports['node-1']}/"}
    probe = {"name": "page", "type": "http", "during": ["before", "after"], "parameters": page}
    experiment = orchestration(
        "parallel", [outage("one", 4)], {"names": ["node-1"]}, steadyState=[probe], recoveryTimeoutSeconds=5
    )
    annotations = CellPosition("shop", "web", FaultKind.ERRORS).to_annotations() | {"raftchaos.io/accepted": "Known."}
    experiment["metadata"] = {"name": "shop-errors", "annotations": annotations}
    return {
        **experiment,
        "kind": "ChaosSuite",
        "metadata": {"name": "weekly"},
        "spec": {"experiments": [experiment], **spec},
    }


def next_problem(hook: WebhookReceiver, seconds: float = 60) -> tuple[str, str]:
    """Return the kind and the name of the problem in the next such notice."""
    while (notice := hook.next(seconds)[1])["kind"] != "problem":
        pass
    [problem] = notice["problems"]
    return problem["kind"], problem["name"]


def assert_reported(cluster: Cluster, summary: str, series: str) -> None:
    leader = cluster.leader()
    assert summary in " ".join(leader.cli("status").stdout.split())
    assert series in leader.get("/metrics")


@pytest.mark.timeout(480)
def test_a_suite_outlives_its_token_and_each_problem_is_announced_once(shop: Shop, hook: WebhookReceiver) -> None:
    require_programs("curl")
    cluster = shop.cluster
    peer = cluster["node-1"]
    trusted = write_trusted_cas(peer, cluster.root / "ca.pem")
    created = peer.post("/api/v1/tokens", {"name": "ann", "role": "operator", "ttlSeconds": 20})
    bearer = ("-H", f"Authorization: Bearer {created['token'].partition('@')[0]}")
    body = json.dumps({"document": suite_document(shop, schedule={"cron": "* * * * *", "runDespiteWarnings": True})})
    peer.post("/api/v1/halt", {"reason": "incident", "confirm": False})
    status, response = curl(peer, trusted, *bearer, "--json", body, path="/api/v1/suites")
    assert status == 201, response

    assert next_problem(hook, 90) == ("overdueSuite", "weekly")
    assert_reported(cluster, "The suite weekly is overdue", 'raftchaos_suite_overdue{cause="skipped",suite="weekly"} 1')
    wait_until(lambda: curl(peer, trusted, *bearer, path="/api/v1/status")[0] == 401, 30, "the token has expired", 1)
    peer.post("/api/v1/resume", {})

    wait_until(peer.injected_faults, 90, "the suite runs although its token has expired", 0.2)
    shop.upstream.status = 500
    assert next_problem(hook) == ("brokenService", "shop")
    assert_reported(cluster, "has left shop broken", 'raftchaos_service_broken{broken_service="shop"')
    assert next_problem(hook, 150) == ("nothingTested", "weekly")
    assert_reported(cluster, "has tested nothing", 'raftchaos_suite_tested_nothing{suite="weekly"} 1')

    wait_until(lambda: not peer.status()["notifications"]["pending"], 20, "the deliveries are recorded")
    cluster.leader().kill()
    leader = cluster.leader()
    leader.delete("/api/v1/tokens/ann")
    assert next_problem(hook) == ("suspension", "weekly")
    assert leader.cli("repaired", "shop").returncode == 0
    assert [problem["facts"]["kind"] for problem in leader.status()["problems"]] == ["suspension", "nothingTested"]
