"""The updates that the rows of SQLite cannot show, in a race whose copies were sent at once."""

from collections.abc import Sequence

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.checks import race_condition
from raftchaos.scan.checks.framework import races
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.history.requests import Blocked, History, Hold, Response, SecondCopy
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.sqlite import EMPTY_TRANSACTION
from raftchaos.scan.planning import repetitions
from tests.support.repeated_requests import Service, outcome_of, write
from tests.support.scan_traces import call, in_sequence

ORDER = write("INSERT orders")
FIRST_COUNT = write("UPDATE stock", items=4)
SECOND_COUNT = write("UPDATE stock", items=3)
NO_CHANGE = structs.replace(call("postgresql", "COMMIT"), name=EMPTY_TRANSACTION, kind=CallKind.CONTROL)


def transaction(number: int, writes: Sequence[Call]) -> list[Call]:
    return [
        structs.replace(each, protocol=CallProtocol.SQLITE, connection=number, in_transaction=each is not NO_CHANGE)
        for each in (*writes, call("postgresql", "COMMIT"))
    ]


def judge(
    first: Sequence[Call],
    second_in_sequence: Sequence[Call],
    second: Sequence[Call],
    second_status: int = 200,
    blocked: Blocked = Blocked.EVENT_LOOP,
) -> Judgment:
    service = Service(transaction(1, first), transaction(2, second_in_sequence))
    marked, *others = in_sequence([*transaction(1, first), *(transaction(2, second) if second else ())])
    trace = (structs.replace(marked, fault_ids=("simultaneous",)), *others)
    trial = next(repetitions.races(service.profile))
    copies = tuple(Response(trial.request, outcome_of(status), 2.0) for status in (200, second_status))
    hold = Hold(0.0, SecondCopy.SIMULTANEOUS, blocked)
    history = History(trial, copies[0].outcome, 2.0, True, trace, trace=trace, copies=copies, hold=hold)
    return service.judge(race_condition.CHECK, history)


@pytest.mark.parametrize(("others", "second"), [([], [NO_CHANGE]), ([ORDER], [ORDER])], ids=["alone", "with an order"])
def test_an_update_without_a_change_is_a_lost_one(others: list[Call], second: list[Call]) -> None:
    weakness = judge([*others, FIRST_COUNT], [*others, SECOND_COUNT], second)

    assert isinstance(weakness, Weakness)
    assert weakness.cause.endswith("lost_update stock")


@pytest.mark.parametrize(
    ("in_sequence", "at_once", "status"),
    [
        pytest.param([SECOND_COUNT], [SECOND_COUNT], 200, id="both count"),
        pytest.param([SECOND_COUNT], [NO_CHANGE], 409, id="a conditional update is refused"),
        pytest.param([NO_CHANGE], [NO_CHANGE], 200, id="no second copy changes anything"),
        pytest.param([SECOND_COUNT], [], 200, id="the second copy joins the first"),
    ],
)
def test_a_sound_event_loop_passes(in_sequence: list[Call], at_once: list[Call], status: int) -> None:
    assert judge([FIRST_COUNT], in_sequence, at_once, status) is None


@pytest.mark.parametrize(
    ("blocked", "reason"), [(Blocked.SERVICE, Gap.ONE_AT_A_TIME), (Blocked.CONNECTION, races.SHARED_CONNECTION)]
)
def test_copies_that_need_not_have_met_do_not_pass(blocked: Blocked, reason: Judgment) -> None:
    assert judge([FIRST_COUNT], [SECOND_COUNT], [SECOND_COUNT], blocked=blocked) is reason
