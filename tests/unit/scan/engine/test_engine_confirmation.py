"""The sends that confirm a finding, and those that look for its line."""

import asyncio
import dataclasses
import itertools
import logging
from collections.abc import Sequence
from typing import Any

import pytest

from raftchaos.scan.checks import timeout, wrong_status
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.evidence.stacks import Frame, Stack
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.finding_details import NoLocation, SourceLine
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint, engine_for, fingerprints, passed
from tests.support.simulated_shop.scans import SimulatedShop


class TaskInspector:
    """An `Inspector` that shows where the asyncio tasks wait in the service's functions, whose names it is given."""

    command_words: frozenset[str] = frozenset()
    can_locate = True
    has_reported_stacks = True

    def __init__(self, *functions: str) -> None:
        self._functions = functions

    async def stacks(self) -> Sequence[Stack]:
        stacks = []
        for task in asyncio.all_tasks():
            awaited: Any = task.get_coro()
            while (frame := getattr(awaited, "cr_frame", None)) is not None:
                if frame.f_code.co_name in self._functions:
                    stacks.append(Stack((Frame(__file__, frame.f_lineno, frame.f_code.co_name),)))
                awaited = awaited.cr_await
        return stacks

    def source_line(self, frame: Frame) -> SourceLine:
        return SourceLine(frame.file, frame.line, frame.function, "")

    def take_output(self) -> str:
        return ""

    def native_drivers(self) -> tuple[str, ...]:
        return ()

    async def end_snapshots(self) -> None:
        """Do nothing, because there are no hooks."""


async def test_the_checks_that_see_a_weakness_in_one_history_share_its_repetitions(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 404

    occasions: list[Occasion] = []
    checks = [wrong_status.CHECK, dataclasses.replace(wrong_status.CHECK, name="twin")]
    engine = engine_for(
        dependencies, [Endpoint("GET /cart", cart)], checks=checks, on_history=lambda _, each: occasions.append(each)
    )

    assert fingerprints(await engine.run()) == {"wrong_status:a:404", "twin:a:404"}
    assert occasions.count(Occasion.REPRODUCTION) == 2  # A quick trial is repeated twice.


@pytest.mark.parametrize(("status_after_release", "repetitions"), [(200, 0), (503, 1)])
async def test_a_send_that_succeeds_at_the_release_of_its_call_need_not_wait_again(
    dependencies: Dependencies, status_after_release: int, repetitions: int
) -> None:
    async def job() -> int:
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        if not await dependencies.call("a", timeout=None):
            return 503
        return 200 if loop.time() - started_at < SETTINGS.timeout_seconds else status_after_release

    occasions: list[Occasion] = []
    endpoints = [Endpoint("job", job, kind=RequestKind.BATCH_JOB)]
    engine = engine_for(
        dependencies, endpoints, checks=[timeout.CHECK], on_history=lambda _, each: occasions.append(each)
    )

    assert fingerprints(await engine.run()) == {"timeout:a"}
    assert occasions.count(Occasion.REPRODUCTION) == repetitions


@pytest.mark.parametrize(("has_own_work", "holds"), [(False, 1), (True, 2)])
async def test_a_finding_is_announced_with_its_line_which_takes_a_second_hold_only_among_other_work(
    dependencies: Dependencies, has_own_work: bool, holds: int
) -> None:
    async def clean_up() -> None:
        await asyncio.sleep(0.015)

    async def cart() -> int:
        is_held = any(
            fault.type == "latency" and fault.parameters["call"].get("count") == 1 for fault in dependencies.faults
        )
        if is_held and next(hold_count) == 0 and has_own_work:
            tasks.create_task(clean_up())
        return 200 if await dependencies.call("a") else 404

    hold_count = itertools.count()
    events: list[ScanEvent] = []
    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    collector = DetailCollector(TaskInspector("cart", "clean_up"))
    async with asyncio.TaskGroup() as tasks:
        await Engine(workload, [wrong_status.CHECK], SETTINGS.budget_seconds, events.append, collector=collector).run()

    (finding,) = (event.finding for event in events if isinstance(event, FindingConfirmed))
    assert [line.function for line in finding.details.location] == ["cart"]
    assert next(hold_count) == holds


class InspectorOfOtherRuntime(TaskInspector):
    has_reported_stacks = False

    async def stacks(self) -> Any:
        return None


class InspectorOfBlockedProcess(InspectorOfOtherRuntime):
    has_reported_stacks = True


class FailingInspector(TaskInspector):
    async def stacks(self) -> Sequence[Stack]:
        raise KeyError("internal")


@pytest.mark.parametrize(
    ("inspector", "expected"),
    [
        (TaskInspector("cart"), None),
        (None, NoLocation.NOT_STARTED_BY_SCAN),
        (TaskInspector(), NoLocation.UNCERTAIN),
        (InspectorOfOtherRuntime(), NoLocation.UNSUPPORTED_RUNTIME),
        (InspectorOfBlockedProcess(), NoLocation.NO_STACKS),
        (FailingInspector(), NoLocation.INTERNAL_ERROR),
    ],
)
async def test_a_finding_without_a_line_says_why(
    dependencies: Dependencies,
    caplog: pytest.LogCaptureFixture,
    inspector: TaskInspector | None,
    expected: NoLocation | None,
) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 404

    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    collector = DetailCollector(inspector, why_no_hooks=NoLocation.NOT_STARTED_BY_SCAN if inspector is None else None)
    result = await Engine(workload, [wrong_status.CHECK], SETTINGS.budget_seconds, collector=collector).run()

    (finding,) = result.findings
    assert finding.details.no_location is expected
    assert bool(finding.details.location) is (expected is None)
    assert not [record for record in caplog.records if record.levelno > logging.INFO]


async def test_a_snapshot_is_taken_again_while_another_part_of_the_request_makes_calls(
    dependencies: Dependencies,
) -> None:
    remaining_calls = 0

    class InspectorOfBusyRequest(TaskInspector):
        """Another function waits in the first two snapshots of each hold, and then makes a call."""

        async def stacks(self) -> Sequence[Stack]:
            nonlocal remaining_calls
            stacks = await super().stacks()
            if not stacks or not remaining_calls:
                return stacks
            remaining_calls -= 1
            await dependencies.call("b")
            return [*stacks, Stack((Frame(__file__, 1, "recommend"),))]

    async def cart() -> int:
        nonlocal remaining_calls
        remaining_calls = 2
        return 200 if await dependencies.call("a") else 404

    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    collector = DetailCollector(InspectorOfBusyRequest("cart"))
    result = await Engine(workload, [wrong_status.CHECK], SETTINGS.budget_seconds, collector=collector).run()

    (finding,) = result.findings
    assert [line.function for line in finding.details.location] == ["cart"]


@pytest.mark.simulation
async def test_a_race_behind_a_lock_that_has_been_met_passes_without_running(
    shop: SimulatedShop, dependencies: Dependencies
) -> None:
    await shop.repair()
    held_calls = []

    scan = asyncio.create_task(shop.scan("open_order check_out", ["race_condition"]))
    while not (await asyncio.wait([scan], timeout=0.1))[0]:
        delays = [fault for fault in dependencies.faults if fault.type == "latency"]
        held_calls += [name for delay in delays for name in delay.parameters["call"]["name"] or ()]

    behind_lock = {"INSERT addresses", "INSERT shipments", "COMMIT"}
    assert len(behind_lock.intersection(held_calls)) == 1
    assert behind_lock <= {case.site.call for case in scan.result().passed if case.check == "race_condition"}


@pytest.mark.simulation
async def test_a_weakness_of_low_severity_is_confirmed_after_the_first_round_or_before_the_time_is_up(
    shop: SimulatedShop,
) -> None:
    flow = "register join order open_order pay"
    checks = ["race_condition", "unsafe_retry"]
    minor = "race_condition:POST /register:server_error"

    stopped = await shop.scan(flow, checks, on_trial=lambda history, _: history.trial.procedure is ProcedureName.RETRY)
    complete = await shop.scan(flow, checks)
    cut_short = await shop.scan(flow, checks, budget_seconds=complete.duration_seconds / 2)

    assert "race_condition:POST /join:duplicate members" in fingerprints(stopped)
    assert minor not in fingerprints(stopped)
    assert minor in {suspicion.subject for suspicion in stopped.suspicions}
    assert not complete.suspicions
    assert ("race_condition", "POST /register", "database") not in passed(stopped)
    assert minor in fingerprints(complete)
    assert minor in fingerprints(cut_short)
    assert cut_short.missing_seconds
