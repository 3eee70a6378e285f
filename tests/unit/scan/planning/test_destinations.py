"""Telling a request's outside writes from alerts, and from other writes of the same name."""

from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.checks import effect_without_commit
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.destinations import OWN_ADDRESS
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.observations import ControlSend, NormalSends
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.workloads.judging import judge_request
from tests.support.scan_traces import RESET, bad, call, good, in_sequence, interrupted, sample, traits

REQUEST = "POST /orders"
ORDER = call("postgresql", "INSERT orders")
FAILED_ORDER = replace(ORDER, **RESET)
CHARGE = call("payments", "POST /charges", status=201, destinations=("charges",))
REFUND = call("payments", "POST /refunds", destinations=("refunds",))
CHAT_ALERT = replace(call("payments", "POST /hooks/*", destinations=("hook",)), proxy="chat")


def mail(*recipients: str) -> Call:
    return replace(job(*recipients), proxy="smtp", protocol=CallProtocol.SMTP, name="MAIL")


def mail_by_http(recipient: str) -> Call:
    return call("payments", "POST /mail/send", is_message=True, destinations=(recipient,))


def job(*queues: str) -> Call:
    return call("redis", "LPUSH", destinations=queues)


def learned(*sends: Sequence[Call]) -> Knowledge:
    """Return the knowledge after normal sends with these calls, which are repeated in turn."""
    knowledge = Knowledge(ScanSettings())
    knowledge.observe(NormalSends(traits=traits(REQUEST), samples=tuple(map(sample, sends * 4)), first_calls=()))
    return knowledge


def trial(knowledge: Knowledge, calls: Sequence[Call], outcome: Outcome) -> History:
    history = interrupted(knowledge.profiles[REQUEST], calls, outcome)
    knowledge.observe(history)
    return history


def later_names(knowledge: Knowledge, calls: Sequence[Call], outcome: Outcome) -> list[str]:
    """Return the names under which the checks see the calls after the first, which has failed."""
    return [each.name for each in knowledge.attributed(trial(knowledge, calls, outcome)).calls[1:]]


@pytest.mark.parametrize(("recipient", "expected"), [("ann", True), (OWN_ADDRESS, True), ("operators", False)])
@pytest.mark.parametrize("send", [mail, mail_by_http])
def test_only_a_mail_to_someone_else_does_not_show_that_a_worker_runs(
    send: Callable[[str], Call], recipient: str, expected: bool
) -> None:
    assert bool(learned([ORDER, send("ann")]).possible_work([send(recipient)], REQUEST)) is expected


def test_a_call_with_another_id_in_its_path_may_be_the_usual_work() -> None:
    other = replace(CHARGE, destinations=("other session",))
    assert learned([ORDER, CHARGE]).possible_work([other], REQUEST) == [other]


def test_a_job_on_another_queue_may_be_the_usual_work() -> None:
    usual, other = (replace(job(queue), is_message=True) for queue in ("default", "low"))
    assert learned([ORDER, usual]).possible_work([other], REQUEST) == [other]


@pytest.mark.parametrize("customer", ["ann", OWN_ADDRESS])
@pytest.mark.parametrize("outcome", [good(), bad()])
def test_a_mail_to_the_operators_is_no_effect(customer: str, outcome: Outcome) -> None:
    knowledge = learned([ORDER, mail(customer)])
    assert later_names(knowledge, [FAILED_ORDER, mail("operators")], outcome) == []
    assert later_names(knowledge, [FAILED_ORDER, mail("operators", customer)], outcome) == ["MAIL"]


def test_a_request_without_mail_may_tell_its_own_user_of_a_failure() -> None:
    assert later_names(learned([ORDER]), [FAILED_ORDER, mail("operators"), mail(OWN_ADDRESS)], bad()) == ["MAIL"]


def test_a_mail_may_take_the_place_of_a_job() -> None:
    knowledge = learned([job("mails")])
    calls = [replace(job("mails"), **RESET), mail("ann")]
    assert later_names(knowledge, calls, good()) == ["MAIL"]
    assert later_names(knowledge, calls, bad()) == []


def test_a_job_for_another_queue_counts_but_not_as_the_usual_one() -> None:
    names = later_names(learned([ORDER, job("mails")]), [FAILED_ORDER, job("refunds"), job("mails")], bad())
    assert names == ["LPUSH (elsewhere)", "LPUSH"]


def test_only_the_name_counts_if_the_destinations_vary() -> None:
    knowledge = learned([ORDER, job("user-1")], [ORDER, job("user-2")])
    assert later_names(knowledge, [FAILED_ORDER, job("user-3")], bad()) == ["LPUSH"]


@pytest.mark.parametrize(("recipient", "expected"), [("bob", ["MAIL", "MAIL"]), (OWN_ADDRESS, ["MAIL"])])
def test_a_control_corrects_the_usual_destinations(recipient: str, expected: list[str]) -> None:
    knowledge = learned([ORDER, mail("ann")])
    knowledge.observe(ControlSend(REQUEST, in_sequence([ORDER, mail(recipient)])))
    assert later_names(knowledge, [FAILED_ORDER, mail("operators"), mail(recipient)], bad()) == expected


@pytest.mark.parametrize(
    ("after_any_error", "after_charge", "is_finding"),
    [
        pytest.param([CHAT_ALERT], [CHAT_ALERT], True, id="alert by HTTP"),
        pytest.param([], [mail("operators")], True, id="alert by mail"),
        pytest.param([CHAT_ALERT], [CHAT_ALERT, REFUND], False, id="alert and refund"),
        pytest.param([REFUND], [REFUND], False, id="unconditional refund"),
        pytest.param([], [CHAT_ALERT], False, id="perhaps a refund by another service"),
    ],
)
def test_an_alert_does_not_undo_a_charge(
    after_any_error: list[Call], after_charge: list[Call], is_finding: bool
) -> None:
    knowledge = learned([CHARGE, ORDER])
    trial(knowledge, [replace(CHARGE, **RESET), *after_any_error], bad())
    history = trial(knowledge, [CHARGE, FAILED_ORDER, *after_charge], bad())
    assert isinstance(judge_request(effect_without_commit.CHECK, history, knowledge), Weakness) == is_finding


@pytest.mark.parametrize(
    ("effect", "severity"), [(CHARGE, harms.DATA_CONTRADICTORY), (mail("ann"), harms.SIDE_EFFECT_WRONG)]
)
def test_an_unrecorded_charge_is_worse_than_an_unrecorded_mail(effect: Call, severity: str) -> None:
    knowledge = learned([effect, ORDER])
    trial(knowledge, [replace(effect, **RESET)], bad())
    history = trial(knowledge, [effect, FAILED_ORDER], bad())
    assert judge_request(effect_without_commit.CHECK, history, knowledge).severity is severity


def test_only_addresses_that_are_new_after_the_first_run_are_its_own() -> None:
    log = AddressLog()
    log.note('{"email": "ann1@example.org", "help": "support@example.org"}', is_first_run=True)
    log.note("<p>Dear Ann2@example.org, write to support@example.org.</p>", is_first_run=False)
    log.note("/users?name=Ann&email=ann%2B3%40example.org", is_first_run=False)
    assert log.take_new() == ["ann2@example.org", "ann+3@example.org"]
    assert log.take_new() == []
