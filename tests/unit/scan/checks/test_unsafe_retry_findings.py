"""What the finding of a retry says: its call, its severity and its advice, and which findings it absorbs."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.common.verdict import Verdict
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write, swallowed_error, transaction_conflict, unsafe_retry
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.engine.progress import FindingAnnouncer
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.finding_details import FindingDetails, SourceLine
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.same_cause import join_same_cause
from raftchaos.scan.results.scan_result import Dependency, Finding, ScanResult
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.judging import judge_request
from tests.support.repeated_requests import ORDER, SHIPMENT, Service, charge, write
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import REJECTED, RESET, good, interrupted, knowledge_of, profile, sql_transaction

LETTER = write("INSERT letters")
DEPENDENCIES = [Dependency("postgresql", "postgresql"), Dependency("payments", "http")]


def set_state(**values: str) -> Call:
    return structs.replace(write("UPDATE talks", **values), tables_written=("talks",))


ACCEPT = set_state(state="accepted")
CONFIRM = set_state(state="confirmed")


def unfinished(request: str, calls: Sequence[Call], functions: str = "") -> Finding:
    """Return the finding of a request whose second call fails, and whose retry does nothing.

    Args:
        functions: The names in the stack of that call, the innermost first.
    """
    service = Service(calls, name=f"POST /{request}")
    trial = next(repetitions.retries(service.profile))
    (finding,) = confirmed_findings([(unsafe_retry.CHECK, trial, service.retry(calls[:2], []))], DEPENDENCIES)
    lines = tuple(SourceLine("talks.py", 1, function) for function in functions.split())
    return structs.replace(finding, details=FindingDetails(location=lines))


# ---- One cause is one finding


@pytest.mark.parametrize(
    ("calls", "functions", "is_joined"),
    [
        pytest.param([CONFIRM, SHIPMENT], "", True, id="the same columns"),
        pytest.param([set_state(title="a"), SHIPMENT], "", False, id="other columns"),
        pytest.param([set_state(state="a", title="a"), SHIPMENT], "set_state confirm", True, id="the same function"),
        pytest.param([CONFIRM, SHIPMENT], "ship set_state", True, id="a helper of that function"),
        pytest.param([CONFIRM, SHIPMENT], "confirm dispatch", False, id="another function"),
        pytest.param([CONFIRM, ORDER], "set_state confirm", False, id="other damage"),
        pytest.param([structs.replace(ORDER, tables_written=("orders",)), SHIPMENT], "set_state", False, id="no write"),
    ],
)
def test_requests_share_a_finding_if_the_same_code_commits_too_early(
    calls: list[Call], functions: str, is_joined: bool
) -> None:
    accept = unfinished("accept", [ACCEPT, SHIPMENT, LETTER], "set_state accept dispatch")

    findings = join_same_cause([unfinished("confirm", calls, functions), accept])

    assert [finding.fingerprint for finding in findings][-1] == "unsafe_retry:POST /accept:unfinished"
    assert len(findings) == (1 if is_joined else 2)


def test_an_accepted_retry_does_not_cover_that_of_another_request() -> None:
    accept = unfinished("accept", [ACCEPT, SHIPMENT, LETTER])
    confirm = unfinished("confirm", [CONFIRM, SHIPMENT])
    result = ScanResult(findings=tuple(join_same_cause([accept, confirm])))

    assert build_scan_report(result).findings[0].text.count("POST /confirm") == 1
    for known in ([accept], [confirm]):
        assert build_scan_report(result, accepted=with_findings([], known)).verdict is Verdict.FAILED
    for known in ([accept, confirm], result.findings):
        assert build_scan_report(result, accepted=with_findings([], known)).findings[0].accepted is not None


def test_a_finding_takes_over_the_number_of_the_one_that_it_includes() -> None:
    confirm = unfinished("confirm", [CONFIRM, SHIPMENT])
    other = unfinished("order", [CONFIRM, ORDER])
    accept = unfinished("accept", [ACCEPT, SHIPMENT, LETTER])
    events: list[ScanEvent] = []
    announcer = FindingAnnouncer(events.append)

    for findings in ([confirm, other], [confirm, other, accept], [confirm, other, accept]):
        announcer.announce(join_same_cause(findings))

    assert [event.number for event in events] == [1, 2, 1]
    assert announcer.announced == (accept.fingerprint, other.fingerprint)


def after_deadlock(check: Check, name: str, writes: Sequence[Call], reaction: Sequence[str]) -> Finding:
    """Return the finding of a request that succeeds, although a deadlock at its last write has undone all of them."""
    service = Service(sql_transaction(*writes, "COMMIT"), name=f"POST /{name}")
    aborted = structs.replace(writes[-1], **REJECTED, rows_changed=None)
    trial = next(repetitions.conflicts(service.profile))
    history = service.history(trial, sql_transaction(*writes[:-1], aborted, *reaction), [], (200, 200))
    history = replace(history, copies=history.copies[:1])
    if check is swallowed_error.CHECK:
        history = replace(history, trial=repetitions.as_single_send(trial), copies=())
    (finding,) = confirmed_findings([(check, history.trial, service.judge(check, history))], DEPENDENCIES)
    return finding


@pytest.mark.parametrize(
    ("writes", "reaction", "is_joined"),
    [
        pytest.param([LETTER, SHIPMENT], ["COMMIT"], True, id="the same write"),
        pytest.param([LETTER, SHIPMENT], ["ROLLBACK"], False, id="a rollback"),
        pytest.param([SHIPMENT, LETTER], ["COMMIT"], False, id="another write"),
        pytest.param([write("INSERT notes"), SHIPMENT], ["COMMIT"], True, id="other damage"),
    ],
)
def test_an_ignored_deadlock_is_one_finding_whichever_check_has_seen_it(
    writes: list[Call], reaction: list[str], is_joined: bool
) -> None:
    reply = after_deadlock(transaction_conflict.CHECK, "reply", [ORDER, LETTER, SHIPMENT], ["COMMIT"])

    findings = join_same_cause([after_deadlock(swallowed_error.CHECK, "comment", writes, reaction), reply])

    assert len(findings) == (1 if is_joined else 2)
    assert "ignores the error" in findings[-1].description.fix


# ---- Severity


@pytest.mark.parametrize(
    ("doubled", "single", "severity"),
    [
        pytest.param(write("INSERT refunds", amount=3), SHIPMENT, Severity.HIGH, id="a row with an amount"),
        pytest.param(write("UPDATE accounts", balance="+"), SHIPMENT, Severity.HIGH, id="a balance"),
        pytest.param(write("INSERT letters", talk_id=3, text="a"), SHIPMENT, Severity.MEDIUM, id="a row with an ID"),
        pytest.param(LETTER, write("INSERT refunds", amount=3), Severity.MEDIUM, id="an amount that is stored once"),
        pytest.param(write("INSERT price_changes", amount=3), SHIPMENT, Severity.MEDIUM, id="a history"),
    ],
)
def test_work_that_is_partly_repeated_is_high_if_it_doubles_an_amount(
    doubled: Call, single: Call, severity: Severity
) -> None:
    calls = [doubled, single]
    service = Service(calls, calls)

    assert service.retry(calls, calls).severity is severity
    assert service.race(doubled, calls, (400, 200)).severity is severity


# ---- Wording


def test_a_finding_says_which_of_several_commits_has_failed() -> None:
    transactions = [sql_transaction(statement, "COMMIT") for statement in (ORDER, SHIPMENT, LETTER)]
    service = Service([call for transaction in transactions for call in transaction])
    trial = list(repetitions.failed_commits(service.profile))[1]
    first = [*transactions[0], *transactions[1][:-1], structs.replace(transactions[1][-1], **RESET)]
    knowledge = knowledge_of(service.profile)
    knowledge.baselines[service.profile.name] = service.baseline

    weakness = judge_request(unsafe_retry.CHECK, service.history(trial, first, [], (503, 200)), knowledge)

    (finding,) = confirmed_findings([(unsafe_retry.CHECK, trial, weakness)], DEPENDENCIES)
    assert finding.description.text.startswith(
        "When the COMMIT of INSERT shipments (number 2 of 3) failed at postgresql, POST /checkout got 503."
    )


def test_a_finding_about_a_repeated_row_has_no_caveat() -> None:
    service = Service([LETTER, ORDER])
    judgment = service.retry([LETTER, ORDER], [LETTER, ORDER])
    (finding,) = confirmed_findings([(unsafe_retry.CHECK, service.serial.trial, judgment)], DEPENDENCIES)
    assert not finding.description.caveat


def test_a_finding_about_a_repeated_call_says_that_its_receiver_may_drop_it() -> None:
    request = profile("POST /orders", [charge()])
    history = interrupted(request, [structs.replace(charge(), **RESET), charge()], good(), fault="lose_reply")
    service = Service([charge(), ORDER])
    judgments = [
        (duplicate_write.CHECK, history.trial, judge_request(duplicate_write.CHECK, history, knowledge_of(request))),
        (unsafe_retry.CHECK, service.serial.trial, service.retry([charge(), ORDER], [charge(), ORDER])),
    ]
    caveat = "The scan cannot see whether payments drops a repeated call."

    for judgment in judgments:
        (finding,) = confirmed_findings([judgment], DEPENDENCIES)
        assert finding.description.caveat == caveat
        assert "not retry" not in finding.description.fix
    cause, symptom = confirmed_findings(judgments, DEPENDENCIES)
    merged = structs.replace(cause, symptoms=(symptom.description,))
    (reported,) = build_scan_report(ScanResult(findings=(merged,))).findings
    assert reported.text == f"{cause.description.text} {symptom.description.text} {caveat}"
