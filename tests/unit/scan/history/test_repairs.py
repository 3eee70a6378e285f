"""A difference that a later step of the flow repairs is no finding, unlike one that the step only covers up."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write, partial_write, race_condition, swallowed_error, unsafe_retry
from raftchaos.scan.checks.framework.check import Check, Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import REPAIRED_LATER
from raftchaos.scan.history.repairs import LaterSteps
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.planning import repetitions
from raftchaos.scan.recording.encoding import Encoder, decode
from tests.support.repeated_requests import READ, Service, write
from tests.support.scan_traces import RESET, good, in_sequence, interrupted, knowledge_of, profile, sql_transaction

ACCOUNT = write("INSERT accounts")
WALLET = write("INSERT wallets", label="main")
PAGE = replace(profile("GET /account", [READ]), writes=False)


def other(statement: Call, **fields: object) -> Call:
    return structs.replace(statement, digest="other", **fields)


def failed(statement: Call) -> Call:
    return structs.replace(statement, **RESET, rows_changed=None)


def later_steps(history: History, step: RequestProfile, calls: Sequence[Call]) -> LaterSteps:
    return LaterSteps(history, (Response(step.name, good(), seconds=1.0),), in_sequence([READ, *calls]))


def judge(check: Check, service: Service, later: LaterSteps, step: RequestProfile = PAGE) -> Judgment:
    knowledge = knowledge_of(service.profile, step)
    knowledge.baselines[service.profile.name] = service.baseline
    knowledge.observe(later)
    return check.judge(knowledge.attributed(later.history), service.profile, knowledge)


def is_high(judgment: Judgment) -> bool:
    return isinstance(judgment, Weakness) and judgment.severity is Severity.HIGH


def sign_up(*writes: Call) -> Service:
    return Service([ACCOUNT, *writes], second_status=400, name="POST /accounts")


def refused_retry(service: Service, wallet: Call = WALLET) -> History:
    trials = repetitions.retries(service.profile)
    trial = next(trial for trial in trials if trial.call == wallet.name and trial.has_fault("reset_peer"))
    return service.history(trial, [ACCOUNT, failed(wallet)], [], (503, 400))


@pytest.mark.parametrize("repair", [WALLET, other(WALLET)], ids=["the same call", "with a new key"])
def test_a_missing_row_that_the_next_step_adds_gets_a_note(repair: Call) -> None:
    service = sign_up(WALLET)

    assert judge(unsafe_retry.CHECK, service, later_steps(refused_retry(service), PAGE, [repair])) is REPAIRED_LATER


@pytest.mark.parametrize(
    ("step", "calls"),
    [
        pytest.param(PAGE, [], id="no write"),
        pytest.param(PAGE, [other(write("INSERT wallets", label=""))], id="an empty row"),
        pytest.param(PAGE, [failed(WALLET)], id="a failed write"),
        pytest.param(profile("POST /wallets", [WALLET]), [WALLET], id="the step's own work"),
        pytest.param(profile("POST /accounts (2)", [READ]), [WALLET], id="the same request again"),
    ],
)
def test_a_missing_row_is_high_unless_it_is_made_up_for(step: RequestProfile, calls: list[Call]) -> None:
    service = sign_up(WALLET)

    assert is_high(judge(unsafe_retry.CHECK, service, later_steps(refused_retry(service), step, calls), step))


@pytest.mark.parametrize(("name", "is_repaired"), [("GET /me", True), ("POST /wallets", False)])
def test_a_step_without_a_profile_counts_only_if_it_reads(name: str, is_repaired: bool) -> None:
    service = sign_up(WALLET)
    later = later_steps(refused_retry(service), profile(name, [READ]), [WALLET])

    assert is_high(judge(unsafe_retry.CHECK, service, later)) != is_repaired


def test_the_repair_after_an_error_does_not_excuse_the_same_loss_in_a_crash() -> None:
    service = sign_up(WALLET)
    trial = next(trial for trial in repetitions.crashes(service.profile) if trial.call == ACCOUNT.name)
    crash = service.history(trial, [structs.replace(ACCOUNT, **RESET)], [], (503, 400))
    knowledge = knowledge_of(service.profile, PAGE)
    knowledge.baselines[service.profile.name] = service.baseline
    knowledge.observe(later_steps(refused_retry(service), PAGE, [WALLET]))

    assert is_high(unsafe_retry.CRASH_CHECK.judge(knowledge.attributed(crash), service.profile, knowledge))


def test_a_deletion_by_a_step_without_a_profile_is_no_repair() -> None:
    service = Service([READ, WALLET])
    later = later_steps(
        service.race_history(WALLET, [WALLET]), profile("GET /close", [READ]), [write("DELETE wallets")]
    )

    assert is_high(judge(race_condition.CHECK, service, later))


def test_a_row_without_the_data_of_the_request_is_no_repair() -> None:
    service = sign_up(WALLET)
    effect = (replace(each, has_request_data=True, fixed_values=frozenset()) for each in service.profile.effect)
    service.profile = replace(service.profile, effect=tuple(effect))
    later = later_steps(refused_retry(service), PAGE, [other(write("INSERT wallets", label=""))])

    assert is_high(judge(unsafe_retry.CHECK, service, later))


@pytest.mark.parametrize(("row", "is_repaired"), [("row", True), ("another row", False)])
def test_an_update_repairs_only_the_row_that_the_failed_one_has_selected(row: str, is_repaired: bool) -> None:
    activation = write("UPDATE wallets", state="active")
    service = sign_up(activation)
    repair = other(activation, change=structs.replace(activation.change, row_digest=row))

    judgment = judge(unsafe_retry.CHECK, service, later_steps(refused_retry(service, activation), PAGE, [repair]))

    assert judgment is REPAIRED_LATER if is_repaired else is_high(judgment)


def test_what_the_next_step_leaves_missing_is_still_high() -> None:
    service = sign_up(WALLET, write("INSERT vouchers"))

    judgment = judge(unsafe_retry.CHECK, service, later_steps(refused_retry(service), PAGE, [WALLET]))

    assert is_high(judgment)
    assert judgment.damage.tables == ("vouchers",)


@pytest.mark.parametrize(
    ("step", "deleted_count", "is_repaired"),
    [(PAGE, 1, True), (PAGE, 2, False), (profile("DELETE /account", [READ]), 1, False)],
)
def test_only_a_reading_step_repairs_a_duplicate(step: RequestProfile, deleted_count: int, is_repaired: bool) -> None:
    service = Service([READ, WALLET])
    deletion = structs.replace(write("DELETE wallets"), rows_changed=deleted_count)

    judgment = judge(
        race_condition.CHECK, service, later_steps(service.race_history(WALLET, [WALLET]), step, [deletion]), step
    )

    assert judgment is REPAIRED_LATER if is_repaired else is_high(judgment)


@pytest.mark.parametrize(
    ("check", "usual", "calls"),
    [
        (swallowed_error.CHECK, [WALLET], [failed(WALLET)]),
        (
            partial_write.CHECK,
            sql_transaction(WALLET, ACCOUNT, "COMMIT"),
            sql_transaction(WALLET, failed(ACCOUNT)) + sql_transaction(ACCOUNT, "COMMIT", connection=2),
        ),
    ],
)
def test_a_single_send_may_be_repaired_too(check: Check, usual: list[Call], calls: list[Call]) -> None:
    service = Service(usual)
    history = interrupted(service.profile, calls, good())

    assert is_high(judge(check, service, later_steps(history, PAGE, [])))
    assert not isinstance(judge(check, service, later_steps(history, PAGE, [WALLET])), Weakness)


def test_a_write_that_the_service_sent_twice_may_be_repaired_too() -> None:
    service = Service([WALLET])
    history = interrupted(service.profile, [structs.replace(WALLET, **RESET), WALLET], good(), fault="lose_reply")

    assert is_high(judge(duplicate_write.CHECK, service, later_steps(history, PAGE, [])))
    repaired = judge(duplicate_write.CHECK, service, later_steps(history, PAGE, [write("DELETE wallets")]))
    assert repaired is duplicate_write.MAY_BE_REPEATABLE


def test_a_recording_keeps_the_later_steps() -> None:
    service = sign_up(WALLET)
    recorded = decode(Encoder([]).encode(later_steps(refused_retry(service), PAGE, [WALLET])), LaterSteps)

    assert judge(unsafe_retry.CHECK, service, recorded) is REPAIRED_LATER
