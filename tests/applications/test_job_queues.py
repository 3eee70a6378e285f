"""Scan the workers of examples/workers, and check what docs/guides/job-queues.md says about them.

Each case is scanned with the queue's default settings, which must leave jobs undone, and with the tuned ones, which
must pass if there is a fix. The counts of each scan must equal those of the files that the producer and the jobs
have written.

No setting saves the job that Celery has just taken from Redis, but not yet stored as unacknowledged. A fault meets that
moment by chance, so Redis' append-only file must show that this was the fate of each job that tuned Celery has lost.
"""

import os
import shlex
import shutil
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
from redis import Redis

from raftchaos.common.verdict import Verdict
from raftchaos.scan.history.jobs import ScannedWorker
from raftchaos.scan.results.scan_result import ReportWithResult
from tests.applications import dependencies
from tests.applications.installation import install_from_npm, install_from_pypi
from tests.applications.processes import ProcessGroup, scratch_processes
from tests.support.live_scans import live_scan
from tests.support.paths import REPOSITORY_ROOT
from tests.support.services.rabbitmq import rabbitmq

pytestmark = [pytest.mark.servers, pytest.mark.timeout(3600)]  # The scan has a shorter limit of its own.

_EXAMPLES = REPOSITORY_ROOT / "examples" / "workers"
_RABBITMQ = "rabbitmq"
_EXIT_CODES_WITH_REPORT = (0, 1, 4)
_SCAN_TIMEOUT_SECONDS = 1500.0


@dataclass(frozen=True)
class Queue:
    """An example, and its shell commands. They find the server in `$QUEUE_URL`."""

    server: str
    producer: str
    worker: str
    setup: str = ""
    tuned_worker_options: str = ""
    stores_job_after_fetch: bool = False
    """Whether the worker removes a job from Redis, and needs a second call to store it as unacknowledged."""


_PROCRASTINATE = "python -m procrastinate --app procrastinate_jobs.app"
QUEUES = {
    "bullmq": Queue(dependencies.REDIS, "node bullmq_jobs.js", "node bullmq_jobs.js worker"),
    "celery": Queue(
        dependencies.REDIS,
        "python celery_jobs.py",
        "celery -A celery_jobs worker --concurrency 2",
        stores_job_after_fetch=True,
    ),
    "dramatiq": Queue(dependencies.REDIS, "python dramatiq_jobs.py", "dramatiq dramatiq_jobs --processes 1"),
    "procrastinate": Queue(
        dependencies.POSTGRESQL,
        "python procrastinate_jobs.py",
        f"{_PROCRASTINATE} worker",
        setup=f"{_PROCRASTINATE} schema --apply",
    ),
    "rabbitmq": Queue(_RABBITMQ, "python rabbitmq_jobs.py", "python rabbitmq_jobs.py worker"),
    "rq": Queue(
        dependencies.REDIS,
        "python rq_jobs.py",
        "rq worker --url $QUEUE_URL",
        tuned_worker_options="--maintenance-interval 5 --worker-ttl 20 --job-monitoring-interval 5",
    ),
}


@dataclass(frozen=True)
class Case:
    """Trials after which a queue with its default settings leaves jobs undone."""

    queue: str
    trials: tuple[str, ...]
    has_fix: bool = True
    tuned_recovery_seconds: int = 30

    @property
    def name(self) -> str:
        """The queue and the kind of its last trial, as in `rq-kill`."""
        return f"{self.queue}-{self.trials[-1].split()[0]}"


CASES = (
    Case("rq", ("lost_reply BLMOVE", "kill"), tuned_recovery_seconds=120),
    Case("dramatiq", ("pause while idle", "kill")),
    Case("dramatiq", ("lost_reply EVALSHA",), has_fix=False),
    Case("celery", ("restart", "kill")),
    Case("celery", ("lost_reply BRPOP",), has_fix=False),
    Case("bullmq", ("lost_reply EVALSHA",)),
    Case("rabbitmq", ("resets",)),
    Case("procrastinate", ("kill",)),
)
"""The rows of the page's table, the slowest first."""


class JobCounts(NamedTuple):
    """The jobs of a whole scan."""

    enqueued: int
    not_done: int
    done_twice: int


class Outcome(NamedTuple):
    """A scan's report, and the counts that the files give."""

    report: ReportWithResult
    output: str
    counted: JobCounts
    lost_during_fetch: int
    """The jobs that are not done, and that the worker has never stored as unacknowledged."""


def reported_counts(worker: ScannedWorker) -> JobCounts:
    """Return the counts at the end of a scan, according to its report."""
    return JobCounts(
        enqueued=worker.baseline_jobs + sum(trial.enqueued for trial in worker.trials),
        not_done=sum(trial.not_done - trial.done_later for trial in worker.trials),
        done_twice=sum(trial.done_twice for trial in worker.trials),
    )


def _count_lines(folder: Path) -> JobCounts:
    enqueued = (folder / "enqueued.log").read_text().split()
    completions = Counter((folder / "done.log").read_text().split())
    return JobCounts(
        enqueued=len(enqueued),
        not_done=sum(completions[job_id] == 0 for job_id in enqueued),
        done_twice=sum(completions[job_id] > 1 for job_id in enqueued),
    )


def _count_lost_during_fetch(folder: Path) -> int:
    """Count the undone jobs that only their producer has written to Redis."""
    commands = "".join(file.read_text() for file in folder.glob("appendonlydir/*.incr.aof"))
    undone_ids = set((folder / "enqueued.log").read_text().split()) - set((folder / "done.log").read_text().split())
    return sum(commands.count(job_id) == 1 for job_id in undone_ids)


def _start_server(server: str, processes: ProcessGroup) -> str:
    """Start a server, and return its URL."""
    if server == _RABBITMQ:
        return processes.enter_context(rabbitmq(processes.folder)).url
    port = dependencies.STARTERS[server](processes)
    return f"redis://127.0.0.1:{port}" if server == dependencies.REDIS else dependencies.database_url(port)


def scan(name: str, queue: Queue, options: Sequence[str], *, is_tuned: bool) -> Outcome:
    """Scan an example that has a server of its own, and assert that this gives a report."""
    with scratch_processes("job-queues") as processes:
        folder = processes.folder
        shutil.copytree(_EXAMPLES, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules", ".*"))
        folder.chmod(0o711)  # The copy has the permissions of the original, but PostgreSQL may run as another user.
        url = _start_server(queue.server, processes)
        if queue.stores_job_after_fetch:
            with Redis.from_url(url) as client:
                client.config_set("appendonly", "yes")
        # The home folder is private, so that the user's own logins and settings have no effect.
        environment = dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"), str(folder))
        environment["PATH"] = f"{install_from_pypi('job-queues')}{os.pathsep}{os.environ['PATH']}"
        environment["NODE_PATH"] = str(install_from_npm("bullmq"))
        environment["QUEUE_URL"] = url
        environment["TUNED"] = "1" if is_tuned else ""
        if queue.setup:
            processes.run(shlex.split(queue.setup), environment)
        producer = shlex.join(["sh", "-c", f"tee enqueued.log | {queue.producer}"])
        worker = shlex.split(queue.worker.replace("$QUEUE_URL", url))
        if is_tuned:
            worker += shlex.split(queue.tuned_worker_options)
        arguments = ["--report", "scan.json", "--enqueue", producer, "--done", "done.log", *options]
        with live_scan(name) as command:
            output = processes.run(
                [*command, *arguments, "--", *worker],
                environment,
                timeout=_SCAN_TIMEOUT_SECONDS,
                exit_codes=_EXIT_CODES_WITH_REPORT,
            )
        output = (folder / "command.err").read_text() + output
        assert (folder / "scan.json").exists(), output
        report = msgspec.json.decode((folder / "scan.json").read_bytes(), type=ReportWithResult)
        return Outcome(report, output, _count_lines(folder), _count_lost_during_fetch(folder))


@pytest.mark.parametrize("settings", ["tuned", "default"])
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_a_scan_agrees_with_the_guide_and_the_files(case: Case, settings: str) -> None:
    is_tuned = settings == "tuned"
    options = [f"--trial={trial}" for trial in case.trials]
    if is_tuned:
        options.append(f"--recover-within={case.tuned_recovery_seconds}s")

    report, output, counted, lost_during_fetch = scan(
        f"queues/{case.name}-{settings}", QUEUES[case.queue], options, is_tuned=is_tuned
    )

    print(output)
    worker = report.result.worker
    assert worker is not None
    if is_tuned and case.has_fix:
        assert sum(trial.not_done for trial in worker.trials) == lost_during_fetch
        assert all(trial.not_done <= trial.injections for trial in worker.trials)  # It fetches one job at a time.
        assert {finding.check for finding in report.findings} <= {"unfinished_jobs"}
        assert report.verdict is (Verdict.FAILED if lost_during_fetch else Verdict.PASSED)
        assert not report.result.not_tested
    else:
        assert {result.trial.name for result in worker.trials if result.not_done} == set(case.trials)
    assert reported_counts(worker) == counted
