"""Tests that a peer continues from the data of earlier releases, and refuses the data of later ones."""

import contextlib
import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgpack
import pytest

from raftchaos.analytics.recording import storage
from raftchaos.cluster.state_machine import commands
from raftchaos.common.records import formats
from raftchaos.common.records.files import write_record
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.node.proxies.proxy_config import ProxyConfig
from raftchaos.peer.recovery.earlier_release import ARCHIVE
from raftchaos.raft.entries import APPLY_COMMAND, Call
from raftchaos.raft.storage import bootstrap
from tests.support.earlier_directories import DATA, add_voter, copy_directory, known_part, releases_with
from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    orchestration,
    outage,
    run_raftchaos,
    wait_until,
)
from tests.support.processes.http_traffic import Sampler

NEXT_RELEASE = Path(__file__).with_name("next_release.py")
RELEASES = sorted(path.parent.name for path in DATA.glob("*/snapshot"))
"""The releases from whose data directories a peer continues."""
BACKUP_RELEASES = sorted(path.parent.name for path in DATA.glob("*/cluster.backup"))

INSECURE = ("--insecure",)
"""The stored data directories have no keys."""


def expected_history(release: str) -> dict[str, Any]:
    history: dict[str, Any] = json.loads((DATA / release / "expected.json").read_text())
    return history


def assert_shows_history(peer: PeerProcess, history: dict[str, Any]) -> None:
    """Assert that the tasks look as they did in that release. The unfinished one ends at its deadline."""
    wait_until(lambda: peer.status()["index"] > history["index"], 10, "it has gone on")
    for task in history["tasks"]:
        view = peer.get(f"/api/v1/tasks/{task['id']}")
        if task["status"] != "paused":
            assert {key: view[key] for key in task} == task
        else:
            assert view["status"] in ("paused", "reverting", "failed", "halted"), view


@pytest.mark.parametrize("kind", ["log", "snapshot"])
@pytest.mark.parametrize("release", RELEASES)
def test_a_peer_continues_from_the_data_directory_of_that_release(
    cluster: Cluster, shop: Shop, tmp_path: Path, release: str, kind: str
) -> None:
    peer = cluster.peers["node-1"] = PeerProcess("node-1", tmp_path, shop.proxies("node-1"))
    shutil.copytree(DATA / release / kind, peer.data)
    cluster.extra = INSECURE
    peer.start(extra=INSECURE)
    wait_until(peer.ready, 60, f"it is ready\n{peer.output()}")
    assert_shows_history(peer, expected_history(release))
    assert peer.get("/api/v1/tasks/done/report", timeout=60)["missingNodes"] == []
    joined = cluster.add("node-2", peer)
    cluster.wait_ready()
    assert_shows_history(joined, expected_history(release))
    shop.samplers["node-1"] = Sampler(shop.ports["node-1"], "/node-1")
    task = cluster.submit(orchestration("parallel", [outage("one", 1)], {"names": ["node-1"]}), joined)
    assert cluster.wait_task(task, 30)["verdict"] == "observed"


@pytest.mark.parametrize("release", BACKUP_RELEASES)
def test_a_backup_of_that_release_is_restored(cluster: Cluster, tmp_path: Path, release: str) -> None:
    peer = cluster.peers["new"] = PeerProcess("new", tmp_path)
    arguments = ("restore", str(DATA / release / "cluster.backup"), "--data-dir", str(peer.data), "--name", "new")
    subprocess.run([sys.executable, "-m", "raftchaos.cli.main", *arguments], check=True, timeout=120)
    peer.start()
    wait_until(peer.ready, 20, f"it is ready\n{peer.output()}")
    assert_shows_history(peer, expected_history(release))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("release", releases_with("with-suites"))
def test_a_peer_finishes_the_suite_runs_of_that_release(
    cluster: Cluster, shop: Shop, tmp_path: Path, release: str
) -> None:
    """The paused task of the first run ends at its deadline, and the remaining experiments run."""
    responses = json.loads((DATA / release / "with-suites" / "expected.json").read_text())["responses"]
    peer = cluster.peers["node-1"] = PeerProcess("node-1", tmp_path, shop.proxies("node-1"))
    copy_directory(release, "with-suites/snapshot", peer.data)
    peer.start(extra=INSECURE)
    wait_until(peer.ready, 60, f"it is ready\n{peer.output()}")
    shop.samplers["node-1"] = Sampler(shop.ports["node-1"], "/node-1")
    wait_until(lambda: peer.get("/api/v1/suite-runs/queued")["status"] == "finished", 200, "both have finished", 0.5)

    for run_id in ("unfinished", "queued"):
        run = peer.get(f"/api/v1/suite-runs/{run_id}")
        assert (run["stopReason"], run["cells"][-1]["verdict"]) == (None, "observed"), run
    for path in ("suite-runs/first", "suite-runs/second", "suites/weekly", "schedules/with-secret"):
        assert known_part(peer.get(f"/api/v1/{path}"), responses[path]) == responses[path]


@pytest.mark.parametrize("kind", ["log", "snapshot"])
@pytest.mark.parametrize("release", releases_with("with-plan"))
def test_a_peer_shows_the_planned_suite_of_that_release_with_each_second_of_its_cells(
    cluster: Cluster, tmp_path: Path, release: str, kind: str
) -> None:
    responses = json.loads((DATA / release / "with-plan" / "expected.json").read_text())["responses"]
    peer = cluster.peers["node-1"] = PeerProcess("node-1", tmp_path)
    copy_directory(release, f"with-plan/{kind}", peer.data)
    peer.start(extra=INSECURE)
    wait_until(peer.ready, 60, f"it is ready\n{peer.output()}")
    for path, response in responses.items():
        assert known_part(peer.get(f"/api/v1/{path}", timeout=60), response) == response, path


def test_a_larger_cluster_of_0_3_0_is_restored_at_one_peer_and_the_others_keep_their_files(
    cluster: Cluster, tmp_path: Path
) -> None:
    for name in ("node-1", "node-2"):
        peer = cluster.peers[name] = PeerProcess(name, tmp_path)
        add_voter(copy_directory("0.3.0", "log", peer.data))
        address = f"127.0.0.1:{free_port()}"
        write_record(
            peer.data / "proxies.msgpack", formats.PROXIES, [ProxyConfig("db", address, address, "127.0.0.1:1")]
        )
    first, second = cluster.peers.values()
    old_log = (second.data / "raft" / "log").read_bytes()

    assert second.start(first.api).wait_exit(60) == 5, "there is no restored cluster yet"
    assert (second.data / "raft" / "log").read_bytes() == old_log
    assert first.start().wait_exit(60) == 5
    printed_command = re.search(r"`raftchaos (restore [^`]+)`", first.output())
    assert printed_command is not None, first.output()
    restored = run_raftchaos(*shlex.split(printed_command[1]))
    assert restored.returncode == 0, restored.stderr
    wait_until(first.start().ready, 60, "the restored peer is ready")
    second.start(first.api)
    cluster.wait_ready()

    assert (second.data / ARCHIVE / "raft" / "log").read_bytes() == old_log
    for peer in (first, second):
        assert_shows_history(peer, expected_history("0.3.0"))
        assert peer.get("/api/v1/tasks/done/report", timeout=60)["missingNodes"] == []
        assert [proxy["name"] for proxy in peer.get("/api/v1/proxies")["proxies"]] == ["db"]
        assert (peer.data / "reports" / "done.msgpack").exists()
    wait_until(lambda: first.status()["stateHash"] == second.status()["stateHash"], 10, "they agree")
    for peer in (second, first):
        assert peer.stop() == 0, peer.output()
        assert "web" in storage.load(peer.data).proxies(), "the recording has the traffic from before the upgrade"


def test_a_peer_skips_and_keeps_a_report_and_a_recording_that_it_cannot_read(cluster: Cluster, tmp_path: Path) -> None:
    peer = cluster.peers["node-1"] = PeerProcess("node-1", tmp_path)
    shutil.copytree(DATA / RELEASES[-1] / "log", peer.data)
    report = peer.data / "reports" / "done.msgpack"
    report.write_bytes(b"raftchaos task-report 0\n")
    (peer.data / "recording").write_bytes(b"raftchaos recording 0\n")
    peer.start(extra=INSECURE)
    wait_until(peer.ready, 60, "the peer is ready")
    assert [node["name"] for node in peer.get("/api/v1/tasks/done/report")["missingNodes"]] == ["node-1"]
    wait_until(lambda: "done.msgpack was written by an earlier build" in peer.output(), 30, "the peer warns")
    wait_until((peer.data / "recording.unreadable-1").exists, 120, "the recording is set aside")
    assert report.read_bytes() == b"raftchaos task-report 0\n"


def test_a_peer_goes_back_only_if_no_majority_of_other_voters_runs(cluster: Cluster, tmp_path: Path) -> None:
    peer = cluster.peers["node-1"] = PeerProcess("node-1", tmp_path)
    copy_directory("0.5.0", "log", peer.data)
    wait_until(peer.start(extra=INSECURE).ready, 120, "the peer is ready")
    other = cluster.peers["node-2"] = PeerProcess("node-2", tmp_path)
    wait_until(other.start(peer.api, INSECURE).ready, 120, "another peer has joined")
    cluster.wait_ready()
    assert peer.stop() == 0
    wait_until(
        lambda: other.status()["quorum"]["voters"] == ["node-2"] and other.ready(), 60, "the vote is handed over"
    )
    refusal = run_raftchaos("rollback", "--data-dir", str(peer.data))
    assert (refusal.returncode, "two clusters" in " ".join(refusal.stderr.split())) == (5, True), refusal.stderr
    assert other.stop() == 0
    rollback = run_raftchaos("rollback", "--data-dir", str(peer.data))
    assert (rollback.returncode, "install 0.5.0" in rollback.stdout) == (0, True), rollback.stderr
    assert "no copy" in run_raftchaos("rollback", "--data-dir", str(other.data)).stderr


def test_a_peer_that_meets_a_command_of_a_later_release_ends_and_says_so(cluster: Cluster) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    assert peer.stop() == 0
    log = _append(peer, msgpack.packb([commands.VERSION, "brewCoffee", {"cups": 2}]))
    peer.start()
    assert peer.wait_exit() == 5, peer.output()
    output = peer.output()
    assert "brewCoffee" in output
    assert "upgrade this peer" in output
    assert "Traceback" not in output
    before = log.read_bytes()
    peer.start()
    assert peer.wait_exit() == 5, "it does not go on at the next start either"
    assert log.read_bytes().startswith(before), "nothing was lost"


def test_a_peer_that_meets_a_later_version_of_the_commands_ends_and_says_so(cluster: Cluster) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    assert peer.stop() == 0
    _append(peer, msgpack.packb([commands.VERSION + 1, "halt", {}]))
    peer.start()
    assert peer.wait_exit() == 5, peer.output()
    assert f"version {commands.VERSION + 1}" in peer.output()


# ---- two releases in one cluster


class MixedPeer(PeerProcess):
    """A peer of this release, or of the next one."""

    variant: str | None = None
    """The variant of the next release to run (see `next_release.py`), or None for this release."""

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        arguments = super().command(join, extra)
        return arguments if self.variant is None else [arguments[0], str(NEXT_RELEASE), self.variant, *arguments[3:]]

    def upgrade(self) -> None:
        """Start the peer again, on the next release."""
        self.variant = ""
        self.start()
        wait_until(self.ready, 30, f"{self.name} is ready after its upgrade\n{self.output()}")

    def drain(self, name: str) -> None:
        """Drain a node. The next release does so with a command that this release does not know."""
        self.post(f"/api/v1/nodes/{name}/drain")

    def note(self, name: str) -> str:
        """Return the note that the new command left on a node, as this peer sees it."""
        return str(self.get(f"/api/v1/nodes/{name}")["labels"].get("note", ""))


def start_mixed_peer(cluster: Cluster, number: int, variant: str | None, proxies: Any = None) -> MixedPeer:
    """Start a peer of either release, which founds or joins the cluster."""
    name = f"node-{number}"
    first = cluster.peers.get("node-1")
    peer = MixedPeer(name, cluster.root, proxies)
    peer.variant = variant
    cluster.peers[name] = peer
    peer.start(None if first is None else first.api)
    return peer


def start_mixed_cluster(cluster: Cluster, *releases: str | None) -> list[MixedPeer]:
    """Start a cluster with one peer for each of these releases."""
    peers = []
    for number, release in enumerate(releases, 1):
        peers.append(start_mixed_peer(cluster, number, release))
        wait_until(peers[-1].ready, 30, f"{peers[-1].name} is ready\n{peers[-1].output()}")
    cluster.wait_ready()
    return peers


def states_agree(peers: list[MixedPeer]) -> bool:
    """Return whether all peers have the same index and state hash."""
    return len({(view["index"], view["stateHash"]) for view in (peer.status() for peer in peers)}) == 1


def assert_exits_for_upgrade(peer: MixedPeer, *fragments: str) -> None:
    """Assert that the peer exited and explained that it needs an upgrade."""
    assert peer.wait_exit() == 5, peer.output()
    for fragment in fragments:
        assert fragment in peer.output()
    assert "a bug in raftchaos" not in peer.output()
    assert "Traceback" not in peer.output()


def test_peers_are_upgraded_one_after_the_other(cluster: Cluster, shop: Shop) -> None:
    peers = []
    for number in (1, 2, 3):
        peers.append(start_mixed_peer(cluster, number, None, shop.proxies(f"node-{number}")))
        wait_until(peers[-1].ready, 30, f"it is ready\n{peers[-1].output()}")
    cluster.wait_ready()
    for name, port in shop.ports.items():
        shop.samplers[name] = Sampler(port, f"/{name}")
    for peer in peers:
        assert peer.stop() == 0, peer.output()
        peer.upgrade()
        cluster.wait_ready()
        task = cluster.submit(orchestration("parallel", [outage("one", 1)]), peer)
        assert cluster.wait_task(task, 30)["verdict"] == "observed", "a cluster of two releases does its work"
        older = [other.name for other in peers if other.variant is None]
        if older:
            with pytest.raises(ApiError, match=f"an older one, .*: {', '.join(older)}'") as caught:
                peer.drain("node-1")
            assert caught.value.status == 409
    peers[0].drain("node-1")
    wait_until(lambda: all(peer.note("node-1") == "drained-by-node-1" for peer in peers), 10, "all have applied it")
    wait_until(lambda: states_agree(peers), 10, "they agree")


def test_a_premature_command_stops_older_peers_without_divergence(cluster: Cluster) -> None:
    hasty, *others = start_mixed_cluster(cluster, "hasty", None, None)
    with contextlib.suppress(ApiError, OSError):
        hasty.drain("node-1")
    for peer in others:
        assert_exits_for_upgrade(peer, "noteNode", "upgrade this peer")
    logs = {peer: (peer.data / "raft" / "log").read_bytes() for peer in others}
    others[0].start()
    assert_exits_for_upgrade(others[0], "noteNode")
    for peer in others:
        assert (peer.data / "raft" / "log").read_bytes().startswith(logs[peer]), "nothing was lost"
    for peer in others:
        peer.variant = ""
        peer.start()
    cluster.wait_ready()
    wait_until(lambda: all(peer.note("node-1") for peer in (hasty, *others)), 10, "all have applied it")
    wait_until(lambda: states_agree([hasty, *others]), 10, "they agree")


@pytest.mark.parametrize(("release", "message"), [("", "noteNode"), ("snapshot", "snapshot of version")])
def test_a_peer_of_an_older_release_that_joins_too_late_says_so(cluster: Cluster, release: str, message: str) -> None:
    (first,) = start_mixed_cluster(cluster, release)
    first.drain("node-1")
    if release == "snapshot":
        wait_until((first.data / "raft" / "snapshot").exists, 10, "there is a snapshot")
    late = start_mixed_peer(cluster, 2, None)
    assert_exits_for_upgrade(late, message, "upgrade this peer to the release that the others run")
    late.variant = release
    late.start(first.api)
    cluster.wait_ready()
    assert late.note("node-1") == "drained-by-node-1"
    wait_until(lambda: states_agree([first, late]), 10, "they agree")


def _append(peer: PeerProcess, command: bytes) -> Path:
    """Append a command to the peer's log, as if a leader of another release had sent it."""
    journal = bootstrap.open_journal(peer.data, cluster_id=None, name=peer.name)
    journal.add(Call(APPLY_COMMAND, "later:1:1", 0, command).encode(), journal.last_index + 1, journal.term)
    journal.close()
    return journal.path


def test_the_status_says_that_a_restarted_peer_has_another_protocol(cluster: Cluster) -> None:
    start_mixed_peer(cluster, 1, None)
    upgraded = start_mixed_peer(cluster, 2, None)
    cluster.wait_ready()
    assert upgraded.stop() == 0

    upgraded.variant = "protocol"
    upgraded.start()

    note = "the last handshake with node-1 failed: incompatible releases"
    wait_until(lambda: note in upgraded.cli("status").stdout, 60, "the status gives the reason")
