"""The judgment of a race in which a SQLite transaction does not wait for the write lock."""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.checks.framework import locked_database
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.model.sqlite import SELECTOR_PARAMETER
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import pairs
from tests.support.repeated_requests import ORDER, Service
from tests.support.scan_traces import good, interrupted, knowledge_of, profile

INSERT = structs.replace(ORDER, protocol=CallProtocol.SQLITE, tables_written=("orders",))
HELD = structs.replace(INSERT, fails_if_locked=True)


def race(rival_calls: Sequence[Call], statuses: tuple[int, int]) -> Judgment:
    """Judge a race in which the first copy keeps the write lock while the second one runs."""
    service = Service([INSERT], [INSERT])
    first, second = service.serial.copies
    serial = replace(service.serial, copies=(replace(first, seconds=second.sent_at / 2), second))
    service.baseline.runs = [service.baseline.result_of(serial)] * 2
    history = service.race_history(HELD, rival_calls, statuses)
    (fault,) = history.trial.faults
    selector = {"request": service.profile.name, "earlier": [], "writes": [INSERT.name], "hasRival": True}
    fault = structs.replace(fault, parameters={**fault.parameters, SELECTOR_PARAMETER: selector})
    return locked_database.judge(replace(history, trial=replace(history.trial, faults=(fault,))), service.baseline)


def test_a_rival_that_fails_has_lost_no_data() -> None:
    assert race([], (200, 500)).severity is Severity.LOW


def test_a_rival_that_succeeds_without_its_write_has_lost_data() -> None:
    assert race([], (200, 200)).severity is Severity.HIGH


def test_a_rival_that_has_stored_its_write_is_no_weakness() -> None:
    assert not isinstance(race([INSERT], (200, 200)), Weakness)


def test_two_users_race_at_a_step_once_it_is_known_not_to_wait() -> None:
    step = replace(profile("POST /orders", [INSERT]), kind=RequestKind.STEP, flow=0)
    knowledge = knowledge_of(step)

    def has_pair() -> bool:
        return any(isinstance(item, Trial) for item in pairs.plan(step, step.calls[0], knowledge))

    assert not has_pair()
    knowledge.remember(interrupted(step, [structs.replace(HELD, fault_ids=("latency-1",))], good(), fault="latency"))
    assert has_pair()
