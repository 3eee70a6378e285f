"""Tests that real peers tell a webhook and a Slack URL of each change of a warning once, whichever peer dies."""

import contextlib
import queue
import time
from pathlib import Path
from typing import Any

import pytest

from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.system.clock import SystemClock
from tests.support.analytics.objective_peers import (
    SECRET_OPTION,
    TIMEOUT_SECONDS,
    add_objective,
    give_secret,
    listed_objectives,
)
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.services.prometheus_server import DAY, PrometheusServer
from tests.support.services.webhook_receiver import SIGNING_KEY, WebhookReceiver, write_private_file

pytestmark = [pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(1200)]

SERIES = 'disks{mount="/data"}'


class Inbox:
    """The notifications that a receiver has got."""

    def __init__(self, receiver: WebhookReceiver) -> None:
        self._receiver = receiver
        self._bodies: list[dict[str, Any]] = []

    def about(self, word: str) -> list[dict[str, Any]]:
        """Return those that mention `word`. A busy machine may cause warnings of its own."""
        with contextlib.suppress(queue.Empty):
            while True:
                self._bodies.append(self._receiver.next(0)[1])
        return [body for body in self._bodies if word in body["text"].splitlines()[0]]

    def wait_for(self, word: str, *kinds: str) -> dict[str, Any]:
        """Wait until the notifications that mention `word` have exactly these kinds, and return the last."""
        wait_until(lambda: len(self.about(word)) >= len(kinds), 2 * TIMEOUT_SECONDS, f"{word}: {kinds[-1]}", 0.5)
        assert tuple(body["kind"] for body in self.about(word)) == kinds
        return self.about(word)[-1]


def restart_with_slow_requests(peer: PeerProcess) -> None:
    peer.stop()
    peer.wait_childless()
    recording = ChaosAnalytics(SystemClock())
    now = time.time()
    for second in range(1200):
        recording.record_event("request", at=now - 1200 + second, endpoint="GET /cart", latency_ms=100.0 + second % 7)
    storage.save(recording, peer.data)
    peer.start()


def set_limit(peer: PeerProcess, limit: float) -> None:
    objective = listed_objectives(peer)["disks"]["objective"]
    peer.post("/api/v1/objectives", {"objectives": [objective | {"below": limit}], "mayReplace": True}, timeout=60)


def wait_until_delivered(peer: PeerProcess) -> None:
    wait_until(lambda: "raftchaos_notifications_pending 0" in peer.get("/metrics"), 60, "the deliveries are recorded")


def is_analyzed_by_a_survivor(asked: PeerProcess, victim: PeerProcess) -> bool:
    """Return whether another peer has taken the objective over. Its warning must be shown at all times."""
    status = asked.get("/api/v1/status", timeout=30)
    (warning,) = (warning for warning in status["warnings"] if warning["metric"] == SERIES)
    assert "objectives at risk: disks" in status["unsafeReasons"]
    return bool(warning["node"] != victim.name)


def test_each_change_of_a_warning_is_sent_once_although_the_leader_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    started_at = time.time()
    disk = {'disk_used{mount="/data"}': lambda at: 80 + 10 * (at - started_at) / DAY}
    with (
        contextlib.closing(WebhookReceiver()) as hook,
        contextlib.closing(WebhookReceiver()) as chat,
        PrometheusServer(tmp_path, disk, history_step=60, scrape_seconds=5) as prometheus,
    ):
        secret_file = write_private_file(tmp_path / "hook.key", SIGNING_KEY)
        cluster.config = {
            "objective": {"latency_p95": 50},
            "notifiers": [
                {"name": "hook", "type": "webhook", "url": hook.url, "secret-file": secret_file},
                {"name": "chat", "type": "slack", "url-file": write_private_file(tmp_path / "chat.url", chat.url)},
            ],
        }
        cluster.start(3)
        inbox = Inbox(hook)
        slow = next(peer for peer in cluster.running() if peer is not cluster.leader())
        restart_with_slow_requests(slow)
        cluster.wait_ready()
        assert inbox.wait_for("latency", "warningBegan")["node"] == slow.name

        leader = cluster.leader()
        survivors = [peer for peer in cluster.running() if peer is not leader]
        give_secret(leader, prometheus.port)  # This decides which peer gets the objective.
        assert add_objective(leader, "disks", prometheus.url, "disk_used", "--below=100", SECRET_OPTION).returncode == 0
        began = inbox.wait_for("disks", "warningBegan")
        assert (began["node"], began["warning"]["urgent"]) == (leader.name, False)
        set_limit(leader, 80.3)
        inbox.wait_for("disks", "warningBegan", "warningUrgent")
        wait_until_delivered(slow)

        for peer in survivors:
            give_secret(peer, prometheus.port)
        leader.kill()
        wait_until(lambda: is_analyzed_by_a_survivor(slow, leader), TIMEOUT_SECONDS, "the objective has moved", 0.5)
        set_limit(slow, 1000)
        ended = inbox.wait_for("disks", "warningBegan", "warningUrgent", "warningEnded")
        assert (ended["warning"]["key"], ended["warning"]["endCause"]) == (began["warning"]["key"], "resolved")

        leader.start()
        cluster.wait_ready()
        wait_until_delivered(slow)
        slow.kill()
        wait_until(lambda: leader.get(f"/api/v1/nodes/{slow.name}")["status"] == "failed", 120, "the node has failed")
        inbox.wait_for("latency", "warningBegan")
        removal = leader.cli("node", "remove", slow.name)
        assert removal.returncode == 0, removal.stderr
        assert inbox.wait_for("latency", "warningBegan", "warningEnded")["warning"]["endCause"] == "removed"

        wait_until_delivered(leader)
        chat_inbox = Inbox(chat)
        for word in ("disks", "latency"):
            first_lines = [body["text"].splitlines()[0] for body in chat_inbox.about(word)]
            assert first_lines == [body["text"] for body in inbox.about(word)]
            print(*first_lines, sep="\n")
