"""Tests that a real cluster delivers notices to real receivers, and loses none when the leader is killed."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop, Upstream, orchestration, outage, wait_until
from tests.support.services.webhook_receiver import SIGNING_KEY, WebhookReceiver, write_private_file


@pytest.fixture
def hook() -> Iterator[WebhookReceiver]:
    receiver = WebhookReceiver()
    yield receiver
    receiver.close()


@pytest.fixture
def chat() -> Iterator[WebhookReceiver]:
    receiver = WebhookReceiver()
    yield receiver
    receiver.close()


def notifiers(folder: Path, hook: WebhookReceiver, chat: WebhookReceiver) -> list[dict[str, str]]:
    return [
        {
            "name": "pager",
            "type": "webhook",
            "url": hook.url,
            "secret-file": write_private_file(folder / "pager.key", SIGNING_KEY),
        },
        {"name": "chat", "type": "slack", "url-file": write_private_file(folder / "chat.url", f"{chat.url}/SECRET\n")},
    ]


def test_a_leader_that_is_killed_between_delivery_and_record(
    tmp_path: Path, hook: WebhookReceiver, chat: WebhookReceiver
) -> None:
    cluster = Cluster(tmp_path, ("--log-format", "json"))
    cluster.config = {"notifiers": notifiers(tmp_path, hook, chat)}
    shop = Shop(cluster, Upstream())
    try:
        shop.start(3)
        task = cluster.submit(orchestration("parallel", [outage("one", 1)], {"names": ["node-1"]}))
        headers, notice = hook.next()
        assert (notice["kind"], notice["task"], notice["verdict"]) == ("verdict", task, "observed")
        assert headers["Raftchaos-Id"] == notice["id"]
        assert f"Task {task} has ended" in chat.next()[1]["text"]
        wait_until(
            lambda: _metric(cluster, "raftchaos_notifications_pending") == 0, 10, "both receivers are known to have it"
        )

        leader = cluster.leader()

        def kill() -> int:
            hook.before = lambda: 200
            leader.kill()
            return 200

        hook.before = kill
        other = next(peer for peer in cluster.running() if peer is not leader)
        other.post("/api/v1/halt", {"reason": "smoke", "id": "smoke", "confirm": False})
        first = hook.next()
        redelivery = hook.next()
        assert first[1] == redelivery[1]
        assert (first[1]["kind"], first[1]["reason"]) == ("halted", "smoke")
        assert first[0]["Raftchaos-Id"] == redelivery[0]["Raftchaos-Id"]
        wait_until(lambda: _metric(cluster, "raftchaos_notifications_pending") == 0, 20, "the next leader has told it")
        for peer in cluster.peers.values():
            text = peer.output()
            assert SIGNING_KEY not in text
            assert "SECRET" not in text
            lines = [json.loads(line) for line in text.splitlines() if line.startswith("{")]
            assert lines
            assert all(line["node"] == peer.name for line in lines)
        log_records = [json.loads(line) for line in cluster["node-1"].output().splitlines() if line.startswith("{")]
        assert any(line.get("task") == task and line.get("run", "").startswith(f"{task}/") for line in log_records)
    finally:
        shop.close()
        cluster.end()


def _metric(cluster: Cluster, name: str) -> float:
    text = cluster.running()[0].get("/metrics")
    line = next(line for line in text.splitlines() if line.startswith(f"{name} "))
    return float(line.split()[1])
