"""The tests of a pytest command as the requests of a scan."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos.scan.inputs.declared_requests import MAX_NAME_LENGTH, mask_tokens
from raftchaos.scan.inputs.plan import ScanNotice, TeardownFailed
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.procedures.learn import Period, WarmUp
from raftchaos.scan.procedures.request import ResponseListener
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import SkippedRequest
from raftchaos.scan.targets.process import LoggedCommand
from raftchaos.scan.wording.sentences import describe_outcome
from raftchaos.scan.workloads.requests import Service
from raftchaos.scan.workloads.suites.command import SuiteFailed
from raftchaos.scan.workloads.suites.pytest_process import PhaseResult, PytestProcess

_PLAIN_TEST_ID: Final = re.compile(r"[^\[]*(\[[\w.-]*\])?")
_DIGEST_LENGTH: Final = 8
_QUOTED_TRACEBACK_LINES: Final = 12


def is_pytest(command: Sequence[str]) -> bool:
    """Return whether a command names pytest, as `python -m pytest` and `uv run pytest` also do."""
    return any(os.path.basename(argument) in ("pytest", "py.test") for argument in command)


def public_name(test_id: str) -> str:
    """Return a test's ID, shortened if it is long. A parameter such as a URL is left out, as it may hold a secret."""
    parameters = test_id.partition("[")[2]
    if len(test_id) <= MAX_NAME_LENGTH and _PLAIN_TEST_ID.fullmatch(test_id) and mask_tokens(parameters) == parameters:
        return test_id
    suffix = f"[{hashlib.sha256(test_id.encode()).hexdigest()[:_DIGEST_LENGTH]}]"
    return (test_id.partition("[")[0] + suffix)[-MAX_NAME_LENGTH:]


class PytestRequest:
    """A `ScanRequest` that runs the body of one test."""

    writes = False
    kind = RequestKind.COMMAND
    is_webhook = False
    unique_values = ()

    def __init__(self, process: PytestProcess, test_id: str) -> None:
        self.name = public_name(test_id)
        self.last_result = PhaseResult("skipped")
        self._process = process
        self._test_id = test_id

    async def prepare(self) -> None:
        """Do nothing, because each send has its own set-up."""

    async def set_up(self, on_response: ResponseListener | None = None) -> bool:
        """Run the test's fixtures, and return whether they succeeded."""
        self.last_result = await self._process.set_up(self._test_id)
        return self.last_result.status == "passed"

    async def send(self, timeout: float) -> Outcome:
        """Run the test's body. If that does not end, the next set-up interrupts it."""
        if self.last_result.status == "passed":
            self.last_result = await self._process.call(timeout)
        return _outcome_of(self.last_result)


def _outcome_of(result: PhaseResult) -> Outcome:
    match result.status:
        case "passed":
            return Outcome(OutcomeKind.GOOD)
        case "timed_out":
            return Outcome(OutcomeKind.NO_RESPONSE)
        case "exited":
            return Outcome(OutcomeKind.EXIT_CODE, exit_code=result.exit_code)
        case "failed" | "skipped":
            return Outcome(OutcomeKind.EXCEPTION, detail=result.exception or "Skipped")


class PytestSuite:
    """The tests of a pytest command. The caller must stop `process` in the end, after all faults are reverted."""

    def __init__(self, command: LoggedCommand, timeout: float, on_notice: Callable[[ScanNotice], None]) -> None:
        self.process = PytestProcess(command, timeout, self._report_teardown)
        self._command = command
        self._timeout = timeout
        self._on_notice = on_notice
        self._requests: list[PytestRequest] = []
        self._failed_teardowns: set[str] = set()

    def _report_teardown(self, test_id: str) -> None:
        if test_id not in self._failed_teardowns:
            self._failed_teardowns.add(test_id)
            self._on_notice(TeardownFailed(public_name(test_id)))

    async def collect(self, replay: Replay | None) -> bool:
        """Start pytest, and return whether the plug-in has reported any tests."""
        requests = [PytestRequest(self.process, test_id) for test_id in (await self.process.start()).tests]
        replayed = [request for request in requests if replay and replay.selects_request(request.name)]
        self._requests = replayed or requests
        return bool(requests)

    async def run_without_faults(self) -> Service:
        """Run each test once, and return those that are not skipped. Raise `SuiteFailed` if one fails."""
        started_at = now()
        first_sends = {}
        skipped = []
        for request in self._requests:
            await request.set_up()
            sent_at = now()
            outcome = await request.send(max(0.0, started_at + self._timeout - sent_at))
            if outcome.is_good:
                first_sends[request.name] = Period(sent_at, now())
            elif request.last_result.status == "skipped":
                skipped.append(SkippedRequest(Gap.TEST_SKIPPED, request=request.name))
            else:
                raise SuiteFailed(f"{request.name} {describe_outcome(outcome)}{self._quote(request.last_result)}")
        passing = [request for request in self._requests if request.name in first_sends]
        return Service(passing, self.process, WarmUp(now() - started_at, first_sends), skipped)

    async def verify(self) -> None:
        """Run the tests in a new process, as the user will do next. Raise `SuiteFailed` if one fails."""
        await self.process.restart()
        await self.run_without_faults()

    def _quote(self, result: PhaseResult) -> str:
        if not result.traceback:
            return f"; {self._command.describe_output()}"
        return ":" + "".join(f"\n  | {line}" for line in result.traceback.splitlines()[-_QUOTED_TRACEBACK_LINES:])
