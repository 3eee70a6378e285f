"""`raftchaos scan --enqueue` on our sample worker and a real Redis. The sample's files are an independent count."""

import contextlib
import shlex
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec
import psutil
import pytest

from raftchaos.scan.history.jobs import WorkerState, WorkerTrialResult
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import ReportWithResult
from tests.support.live_scans import live_scan
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import sample_worker
from tests.support.services.real_servers import redis
from tests.support.services.sample_shops.payments import payments_api

pytestmark = pytest.mark.servers

_MAX_SCAN_SECONDS = 120


@dataclass
class Queue:
    """A queue of one test, whose programs run in its own folder."""

    folder: Path
    redis_port: int

    def command(self, mode: str) -> list[str]:
        return [sys.executable, sample_worker.__file__, mode, str(self.redis_port), self.folder.name]

    @contextlib.contextmanager
    def start_scan(self, mode: str, *options: str, producer: str = "") -> Iterator[subprocess.Popen[bytes]]:
        arguments = ["-ojson", "--done=done.log"]
        arguments += ["--enqueue", producer or shlex.join(self.command("enqueue")), *options, "--", *self.command(mode)]
        with (
            live_scan() as command,
            (self.folder / "stderr").open("wb") as errors,
            subprocess.Popen([*command, *arguments], cwd=self.folder, stdout=subprocess.PIPE, stderr=errors) as scan,
        ):
            yield scan

    def scan(self, mode: str, *options: str, code: int, producer: str = "") -> bytes:
        with self.start_scan(mode, *options, producer=producer) as scan:
            try:
                output, _ = scan.communicate(timeout=_MAX_SCAN_SECONDS)
            finally:
                scan.terminate()
        assert scan.returncode == code, f"{self.errors}{output.decode()}"
        assert "Traceback" not in self.errors
        return output

    def counted_scan(
        self, mode: str, *options: str, code: int
    ) -> tuple[ReportWithResult, tuple[WorkerTrialResult, ...]]:
        """Run a scan, and compare its counts with the files of the producer and the worker."""
        report = msgspec.json.decode(self.scan(mode, *options, code=code), type=ReportWithResult)
        worker = report.result.worker
        assert worker is not None
        enqueued = (self.folder / "enqueued.log").read_text().split()
        done = Counter((self.folder / "done.log").read_text().split())
        assert worker.baseline_jobs + sum(trial.enqueued for trial in worker.trials) == len(enqueued)
        assert sum(trial.not_done - trial.done_later for trial in worker.trials) == len(set(enqueued) - set(done))
        assert sum(trial.done_twice for trial in worker.trials) == sum(count > 1 for count in done.values())
        return report, worker.trials

    @property
    def errors(self) -> str:
        return (self.folder / "stderr").read_text()

    def processes(self) -> list[psutil.Process]:
        return [process for process in psutil.process_iter(["cwd"]) if process.info["cwd"] == str(self.folder)]


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with redis(tmp_path_factory.mktemp("servers")) as port:
        yield port


@pytest.fixture
def queue(tmp_path: Path, redis_port: int) -> Queue:
    return Queue(tmp_path, redis_port)


def test_a_sound_worker_passes_even_if_the_producer_gets_the_faults(queue: Queue) -> None:
    report, trials = queue.counted_scan("sound", "--trial=resets", "--trial=kill", "--fault-producer", code=0)
    assert [trial.trial.name for trial in trials] == ["resets", "kill"]
    assert not report.not_tested


def test_stranded_jobs_are_blamed_on_their_own_trial(queue: Queue) -> None:
    report, (restart, _) = queue.counted_scan("strands", "--trial=restart", "--recover-within=3s", code=1)
    assert [finding.fingerprint for finding in report.findings] == ["unfinished_jobs:redis:error"]
    assert 0 < restart.not_done < restart.backlog


@pytest.mark.release
@pytest.mark.parametrize(
    ("mode", "trial"), [("pops", "kill"), ("pops", "stop"), ("naps", "kill"), ("pops-two-queues", "lost_reply LPOP")]
)
def test_a_fault_meets_a_job_although_most_moments_and_calls_have_none(queue: Queue, mode: str, trial: str) -> None:
    _, (result,) = queue.counted_scan(mode, f"--trial={trial}", "--recover-within=3s", code=1)
    assert result.not_done > 0
    assert not result.may_have_missed_jobs


@pytest.mark.release
def test_a_lost_reply_that_affects_no_call_has_not_met_a_job(queue: Queue) -> None:
    _, (result,) = queue.counted_scan("naps", "--trial=lost_reply EXISTS", code=4)
    assert result.may_have_missed_jobs


@pytest.mark.release
def test_a_restart_of_a_stalled_worker_does_not_hide_its_backlog(queue: Queue) -> None:
    report, (restart, _) = queue.counted_scan("stalls", "--trial=restart", "--recover-within=3s", code=1)
    assert [finding.fingerprint for finding in report.findings] == ["recovery:redis:worker_stalled"]
    assert restart.not_done == restart.done_later > 0
    assert queue.errors.count("Found:") == 1


@pytest.mark.release
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("mode", "repaired_mode", "trial", "check"),
    [
        ("stalls-when-idle", "sound", "restart while idle", "recovery"),
        ("catches-up", "sound", "restart while idle", "recovery"),
        ("subscribes-once", "subscribes", "restart while idle", "background"),
        ("drops-webhook", "sound", "failed_write", "swallowed_error"),
        ("strands", "sound", "stop", "unfinished_jobs"),
    ],
)
def test_a_weakness_replays_until_it_is_repaired(
    queue: Queue, monkeypatch: pytest.MonkeyPatch, mode: str, repaired_mode: str, trial: str, check: str
) -> None:
    with payments_api() as payments:
        if trial == "failed_write":
            monkeypatch.setenv("WEBHOOK_URL", f"http://127.0.0.1:{payments.server_port}/refunds")
        report, _ = queue.counted_scan(mode, f"--trial={trial}", "--recover-within=3s", code=1)
        (finding,) = report.findings
        assert finding.check == check
        queue.scan(mode, f"--replay={finding.replay}", "--recover-within=3s", code=1)
        queue.scan(repaired_mode, f"--replay={finding.replay}", code=0)


@pytest.mark.release
def test_a_recovery_that_is_too_late_for_the_second_restart_does_not_pass(queue: Queue) -> None:
    _, (restart, _) = queue.counted_scan("backs-off", "--trial=restart", "--recover-within=5s", code=1)
    assert (restart.injections, restart.worker) == (1, WorkerState.STALLED)


@pytest.mark.release
def test_jobs_that_are_repeated_without_a_fault_are_not_blamed_on_one(queue: Queue) -> None:
    producer = shlex.join(["sh", "-c", 'while read id; do echo "$id $id" >>done.log; echo ok; done'])
    output = queue.scan("sound", "--exactly-once", code=4, producer=producer)
    assert "recorded as done more than once" in f"{queue.errors}{output.decode()}"


def test_ctrl_c_shows_the_findings_so_far_and_leaves_nothing_running(queue: Queue) -> None:
    with queue.start_scan("exits", "--trial=lost_reply", "--trial=half_open") as scan:
        try:
            wait_until(lambda: "Found:" in queue.errors, _MAX_SCAN_SECONDS, "the first finding is shown")
        finally:
            scan.send_signal(signal.SIGINT)
        output, _ = scan.communicate(timeout=_MAX_SCAN_SECONDS)
    result = msgspec.json.decode(output, type=ReportWithResult).result
    assert [(finding.check, finding.calls) for finding in result.findings] == [("recovery", ("BLMOVE",))]
    assert result.stopped_by is Gap.CANCELLED
    assert "half_open" in {case.site.event for case in result.not_tested}
    wait_until(lambda: not queue.processes(), 30, "the worker and the producer have ended")


@pytest.mark.parametrize(
    ("producer", "options", "message"),
    [
        ("sh -c 'read id; echo no such queue >&2; exit 7'", [], "no such queue"),
        ("sh -c 'read id; echo Hello; cat'", [], "Hello"),
        ("", ["--trial=lost_reply BRPOP"], "lost_reply BLMOVE"),
        ("true", ["--dry-run"], "--dry-run does not apply"),
    ],
)
def test_a_broken_producer_or_an_unrelated_option_is_an_error(
    queue: Queue, producer: str, options: list[str], message: str
) -> None:
    output = queue.scan("sound", *options, code=2, producer=producer)
    assert message in f"{queue.errors}{output.decode()}"
