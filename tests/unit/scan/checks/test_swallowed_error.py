"""Failed writes that keep the status of a response, and still are no swallowed errors."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.checks.framework.check import Check, Weakness
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.checks.swallowed_error import CHECK, MAY_BE_QUEUED_AGAIN, EffectMissing, Loss
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.procedures.confirmation import does_the_same
from raftchaos.scan.results.scan_result import Dependency
from raftchaos.scan.workloads.judging import judge_request
from tests.support.repeated_requests import write
from tests.support.report.scan_results import finding
from tests.support.scan_traces import RESET, call, good, interrupted, judged, knowledge_of, profile

SAVED = '{"saved": true, "time": "10:00"}'
SAVED_LATER = '{"saved": true, "time": "10:01"}'


@pytest.mark.parametrize(
    ("during", "after", "expected"),
    [
        ('{"saved": false, "time": "10:00"}', SAVED, NotTested),
        ('{"message": "try again"}', SAVED, NotTested),
        (SAVED, SAVED, EffectMissing),
        (SAVED_LATER, SAVED_LATER, EffectMissing),
    ],
)
def test_a_body_may_report_the_failure(during, after, expected):
    request = profile("POST /notes", [call("postgresql", "INSERT notes")])
    request = replace(request, content=StableContent.of([Content.of(SAVED)]))
    outcome = good().with_content(Content.of(during))
    history = interrupted(request, [call("postgresql", "INSERT notes", **RESET)], outcome)
    history = replace(history, recovery=replace(history.recovery, content=Content.of(after)))
    assert isinstance(judged(CHECK, request, history), expected)


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        (["last_login"], NotTested),
        (["lastSeenAt", "updatedAt"], NotTested),
        (["last_name"], EffectMissing),
        (["last_login", "password"], EffectMissing),
    ],
)
def test_the_time_of_the_last_use_is_best_effort(columns, expected):
    request = profile("POST /login", [write("UPDATE users", **dict.fromkeys(columns, "new"))])
    history = interrupted(request, [call("postgresql", "UPDATE users", **RESET)], good())
    assert isinstance(judged(CHECK, request, history), expected)


@pytest.mark.parametrize(("failed_call", "is_reported"), [(0, True), (1, False)], ids=["main write", "skipped charge"])
def test_with_other_checks_selected_only_a_lost_main_write_is_reported(failed_call: int, is_reported: bool) -> None:
    calls = [call("postgresql", "INSERT orders"), call("postgresql", "SELECT users"), call("payments", "POST /charges")]
    request = profile("POST /orders", calls)
    history = interrupted(request, [*calls[:failed_call], structs.replace(calls[failed_call], **RESET)], good())
    (observer,) = (check for check in select_checks(Check, only=["timeout"]).observers if check.name == CHECK.name)

    assert isinstance(judge_request(CHECK, history, knowledge_of(request)), Weakness)
    assert isinstance(judge_request(observer, history, knowledge_of(request)), Weakness) is is_reported


@pytest.mark.parametrize(
    ("status", "has_write", "is_same"), [(200, False, True), (200, True, False), (403, False, False)]
)
def test_a_control_explains_a_suspicion_only_with_the_same_status_and_the_same_loss(
    status: int, has_write: bool, is_same: bool
) -> None:
    insert = call("postgresql", "INSERT notes")
    request = profile("POST /notes", [insert])
    history = interrupted(request, [structs.replace(insert, **RESET)], good())
    control = replace(history, outcome=good(status), calls=request.last_calls if has_write else (), trace=())
    assert does_the_same(control, history, request) is is_same


@pytest.mark.parametrize(
    ("before", "after", "is_finding"), [("enqueue", "retry", False), ("enqueue", "poll", True), ("poll", "other", True)]
)
def test_a_job_is_not_lost_if_a_script_that_counts_as_background_may_have_queued_it_again(
    before: str, after: str, is_finding: bool
) -> None:
    mail = call("payments", "POST /mails", protocol=CallProtocol.SMTP, is_message=True)
    lookup = call("postgresql", "SELECT users")
    request = profile("POST /password-resets", [lookup], later=[mail])
    job = [structs.replace(mail, **RESET), call("redis", "EVAL", digest=after)]
    history = interrupted(request, [lookup, call("redis", "EVAL", digest=before)], good(), after_response=job)
    history = replace(history, calls=tuple(each for each in history.calls if each.proxy != "redis"))
    knowledge = knowledge_of(request)
    knowledge.background = Background((call("redis", "EVAL", digest="poll"),))

    judgment = CHECK.judge(history, request, knowledge)

    if is_finding:
        assert judgment.evidence.follows_response
    else:
        assert judgment is MAY_BE_QUEUED_AGAIN


@pytest.mark.parametrize("loss", [Loss.IGNORED_ERROR, Loss.FAILED_COMMIT, Loss.ROLLED_BACK])
@pytest.mark.parametrize(
    ("outcome", "follows_response", "cure"),
    [(good(), False, "5xx"), (good(), True, "try it again"), (Outcome(OutcomeKind.GOOD), False, "Exit with")],
)
def test_the_fix_depends_on_who_waits_for_the_write(
    loss: Loss, outcome: Outcome, follows_response: bool, cure: str
) -> None:
    evidence = EffectMissing(loss, outcome, ("INSERT notes",), follows_response=follows_response)
    fix = CHECK.describe(finding(CHECK.name, "postgresql", evidence), Dependency("postgresql", "postgresql")).fix
    assert [words for words in ("5xx", "try it again", "Exit with") if words in fix] == [cure]
