"""A restart between two steps and a long outage for a job, on our sample service and a real Redis."""

import contextlib
import json
import shlex
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from tests.applications.experiments import document
from tests.support.services import letter_service
from tests.support.services.letter_service import Mode
from tests.support.services.real_servers import redis, running_server
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(600)]

RESTART = "--check=accepted_work.restart"
LONG_OUTAGE = "--check=background.long_outage"
_LETTER = '{"address": "here", "text": "hello"}'
_PROGRAM = (sys.executable, letter_service.__file__)


@dataclass(frozen=True)
class Letters:
    """The dependencies of the service."""

    folder: Path
    port: int
    redis_port: int
    provider_port: int

    def scan(self, mode: Mode, *options: str, flow_timeout: float = 60, name: str | None = None) -> ScanResult:
        """Scan a variant with the user's flow."""
        flow = shlex.join([*_PROGRAM, "flow", str(self.port), str(flow_timeout)])
        return self.scan_requests(mode, f"--flow={flow}", *options, name=name)

    def scan_requests(self, mode: Mode, *options: str, name: str | None = None) -> ScanResult:
        """Scan a variant with the requests that the options name."""
        ports = map(str, (self.port, self.redis_port, self.provider_port))
        command = [*_PROGRAM, "serve", *ports, str(self.folder / "letters.db"), mode]
        return run_scan(self.folder, "--outage-duration=3s", *options, "--", *command, timeout_seconds=2, name=name)


@pytest.fixture
def letters(tmp_path: Path) -> Iterator[Letters]:
    with contextlib.ExitStack() as stack:
        provider_port = free_port()
        stack.enter_context(running_server(tmp_path, provider_port, *_PROGRAM, "provide", str(provider_port)))
        redis_port = stack.enter_context(redis(tmp_path))
        yield Letters(tmp_path, free_port(), redis_port, provider_port)


def reasons(result: ScanResult) -> set[str]:
    return {case.reason for case in result.not_tested}


@pytest.mark.parametrize(
    ("mode", "check", "title", "words"),
    [
        (Mode.TEXT_IN_MEMORY, RESTART, "A restart loses data: GET /letters/*", "$.text was set and became empty"),
        (Mode.ERROR_MEANS_UNKNOWN, LONG_OUTAGE, "damages data: GET /letters/*", "$.address was set and became empty"),
        pytest.param(
            Mode.DROPS_JOB, LONG_OUTAGE, "loses the job of POST /letters", "POST /letters", marks=pytest.mark.release
        ),
        pytest.param(
            Mode.ACKNOWLEDGES_EARLY, RESTART, "loses the job of POST /letters", "SIGKILL", marks=pytest.mark.release
        ),
        pytest.param(
            Mode.CLEARS_QUEUE, RESTART, "loses the job of POST /letters", "in the broker", marks=pytest.mark.release
        ),
    ],
)
def test_a_weakness_replays_until_it_is_repaired(
    letters: Letters, mode: Mode, check: str, title: str, words: str
) -> None:
    sample = f"after-response/{mode.replace('_', '-')}"

    weak = letters.scan(mode, check, name=f"{sample}-weak")

    (finding,) = weak.findings
    assert finding.description.title.endswith(title)
    assert words in finding.description.text
    assert finding.severity is (Severity.MEDIUM if "job" in title else Severity.HIGH)  # A row waits for the job.
    assert b"lanted" not in msgspec.json.encode(weak)
    repaired = letters.scan(Mode.SOUND, f"--replay={finding.replay}", name=f"{sample}-repaired")
    assert repaired.passed
    assert not repaired.findings


@pytest.mark.release
def test_a_sound_service_passes_every_trial_although_its_counter_starts_again(letters: Letters) -> None:
    result = letters.scan(Mode.SOUND, RESTART, LONG_OUTAGE)

    assert not result.findings
    assert not result.not_tested
    trials = " ".join(trial for case in result.passed for trial in case.trials)
    assert all(words in trials for words in ("long_outage", "by a kill", "stop signal", "running job", "queued job"))


@pytest.mark.release
@pytest.mark.parametrize(
    ("mode", "check", "reason", "may_pass"),
    [
        (Mode.SESSIONS_IN_MEMORY, RESTART, "lost_login", True),
        (Mode.RECORDS_FAILURE, LONG_OUTAGE, "kept_as_failed", True),
        (Mode.RETRIES_TOMORROW, LONG_OUTAGE, "still_queued", False),
    ],
)
def test_a_sound_service_whose_flow_fails_gets_no_finding(
    letters: Letters, mode: Mode, check: str, reason: str, may_pass: bool
) -> None:
    result = letters.scan(mode, check)

    assert not result.findings
    assert reason in reasons(result)
    assert (reason not in {obstacle.code for obstacle in decide(result, Policy(min_coverage=0)).obstacles}) == may_pass


@pytest.mark.release
def test_a_flow_that_gives_up_during_the_outage_is_no_judge(letters: Letters) -> None:
    result = letters.scan(Mode.ERROR_MEANS_UNKNOWN, LONG_OUTAGE, flow_timeout=3.5)

    assert not result.findings
    assert decide(result, Policy(min_coverage=0)).obstacles
    assert "row_still_waits" in reasons(result)


@pytest.mark.release
@pytest.mark.parametrize("path", ["/reminders", pytest.param("/forwards", id="request-makes-the-same-call")])
def test_a_job_is_seen_to_vanish_without_a_flow(letters: Letters, path: str) -> None:
    request = f"--url=POST http://127.0.0.1:{letters.port}{path}"

    (finding,) = letters.scan_requests(Mode.DROPS_JOB, request, LONG_OUTAGE).findings

    assert finding.cause == f"POST {path}"
    assert finding.severity is Severity.MEDIUM


@pytest.mark.release
def test_a_job_gets_its_outage_although_its_worker_cannot_be_kept_waiting(letters: Letters) -> None:
    request = f"--url=POST http://127.0.0.1:{letters.port}/forwards"

    result = letters.scan_requests(Mode.BLOCKS_LONG, request, LONG_OUTAGE)

    assert not result.findings
    assert not result.not_tested
    assert any("long_outage" in trial for case in result.passed for trial in case.trials)


@pytest.mark.release
@pytest.mark.parametrize(("mode", "finding_count"), [(Mode.TEXT_IN_MEMORY, 1), (Mode.SESSIONS_IN_MEMORY, 0)])
def test_the_sequence_of_an_application_judges_a_restart(letters: Letters, mode: Mode, finding_count: int) -> None:
    sequence = [
        {"method": "POST", "path": "/sessions"},
        {
            "method": "POST",
            "path": "/letters",
            "body": _LETTER,
            "capture": {"id": {"jsonPath": "$.id"}},
        },
        {"path": "/letters/${id}", "expect": {"body": {"contains": "hello"}}},
    ]
    spec = {"baseUrl": f"http://127.0.0.1:{letters.port}", "requests": [{"name": "letter", "sequence": sequence}]}
    application_file = letters.folder / "application.yaml"
    application_file.write_text(json.dumps(document("Application", "letters", spec)))

    result = letters.scan_requests(mode, f"--application={application_file}", RESTART)

    assert len(result.findings) == finding_count
    assert finding_count or "lost_login" in reasons(result)
