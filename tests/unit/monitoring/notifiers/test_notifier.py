"""Tests of a single delivery attempt by `Notifier`: the payload, its signature, and failures."""

import asyncio
import hashlib
import hmac
import json
import socket
import ssl
import time
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from raftchaos.cluster.state.notices import EndedSuiteRun, Notice, SuiteTaskOrigin
from raftchaos.cluster.state.open_warnings import EndCause, Urgency, WordedWarning
from raftchaos.cluster.state.problems import Announcement, BrokenService
from raftchaos.cluster.state.suite_runs import Attempt
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.schema.reason import Abridged, NameSample
from raftchaos.common.schema.values import MAX_BODY_CHARS
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system import threads
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.cells import CellOutcome
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import NoResponseInTime
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.experiments.suites import SuiteOutcome
from raftchaos.monitoring.notifiers.config import SLACK, WEBHOOK, NotifierSettings
from raftchaos.monitoring.notifiers.notifier import DeliveryError, Notifier
from raftchaos.monitoring.notifiers.payloads import webhook_body
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.support.core.suite_cluster import FAILS, SuiteCluster, cell_experiment, suite_of
from tests.support.core.warning_reports import disk_warning, largest_warning
from tests.support.core.watched_system import Service, WatchedSystem, watching
from tests.support.report.suite_runs import HAD_FAILED, WEEKLY_RUN, cell, failed, view_of
from tests.support.service_records import WORKER, activity, link
from tests.support.services.notification_receiver import NotificationReceiver, run_probe, secret_file
from tests.support.tls.server_certificates import write_certificate

KEY = "0123456789abcdef0123456789abcdef"
CLUSTER = "c" * 32
VERDICT = Notice(
    "17-2", "verdict", 1_700_000_000_123, "checkout-1", "", "", "completed", "failed", "a <b> & c", "ops", ("pager",)
)


def test_the_reasons_of_a_verdict_are_worded_on_delivery_and_an_abridged_one_keeps_its_code() -> None:
    explanation = Explanation.of(ReasonCategory.STEADY_STATE, NoResponseInTime("shop"), Abridged("stepFailed"))
    body = json.loads(webhook_body(CLUSTER, replace(VERDICT, reason="", explanation=explanation)))
    assert body["reasonCodes"] == ["noResponseInTime", "stepFailed"]
    assert body["reason"] == describe_explanation(explanation)
    assert body["text"].endswith(describe_explanation(explanation, plain=True))


def webhook(folder: Path, url: str) -> Notifier:
    settings = NotifierSettings("pager", WEBHOOK, url, secret_file(folder, KEY))
    return Notifier(settings, SystemClock(), CLUSTER, run_probe)


def slack(folder: Path, url: str) -> Notifier:
    settings = NotifierSettings("chat", SLACK, "", secret_file(folder, url))
    return Notifier(settings, SystemClock(), CLUSTER, run_probe)


async def delivery_error(notifier: Notifier) -> str:
    with pytest.raises(DeliveryError) as caught:
        await notifier.send(VERDICT)
    assert KEY not in str(caught.value)
    assert "/hook" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize("text", ["/orders/${uuid}", "${unique}", "$${uuid}", "${HOME}"])
async def test_a_text_that_looks_like_a_placeholder_does_not_break_the_signature(tmp_path: Path, text: str) -> None:
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(replace(VERDICT, reason=text))
    ((headers, body),) = receiver.got
    parts = dict(part.split("=", 1) for part in headers["Raftchaos-Signature"].split(","))
    assert parts["v1"] == hmac.new(KEY.encode(), f"{parts['t']}.".encode() + body, hashlib.sha256).hexdigest()


async def test_a_webhook_is_signed_and_has_all_fields(tmp_path: Path) -> None:
    async with NotificationReceiver() as receiver:
        notifier = webhook(tmp_path, receiver.url)
        await notifier.send(VERDICT)
        await notifier.send(VERDICT)
    headers, body = receiver.got[0]
    # Verify the signature as docs/guides/alerts.md describes it for receivers.
    parts = dict(part.split("=", 1) for part in headers["Raftchaos-Signature"].split(","))
    expected_signature = hmac.new(KEY.encode(), f"{parts['t']}.".encode() + body, hashlib.sha256).hexdigest()
    assert hmac.compare_digest(parts["v1"], expected_signature)
    assert abs(time.time() - int(parts["t"])) < 60
    assert headers["Raftchaos-Id"] == f"{CLUSTER}/17-2"
    assert headers["Content-Type"] == "application/json"
    payload = json.loads(body)
    assert payload.pop("text") == "Task checkout-1 has ended: completed, verdict failed: a <b> & c"
    assert payload == {
        "id": f"{CLUSTER}/17-2",
        "cluster": CLUSTER,
        "kind": "verdict",
        "time": "2023-11-14T22:13:20.123+00:00",
        "task": "checkout-1",
        "run": "",
        "node": "",
        "status": "completed",
        "verdict": "failed",
        "reason": "a <b> & c",
        "reasonCodes": [],
        "by": "ops",
        "revertUnconfirmed": False,
        "accepted": False,
        "suiteTask": None,
    }
    assert receiver.got[1][1] == body, "every attempt sends the same body"


async def test_a_slack_message_is_one_sentence_with_markup_escaped(tmp_path: Path) -> None:
    async with NotificationReceiver() as receiver:
        await slack(tmp_path, receiver.url).send(VERDICT)
    (body,) = receiver.bodies
    assert body == {"text": body["text"], "mrkdwn": False}
    assert "verdict failed: a &lt;b&gt; &amp; c" in body["text"]
    assert f"{CLUSTER}/17-2" in body["text"]
    assert "Raftchaos-Signature" not in receiver.got[0][0]


@pytest.mark.parametrize(
    ("kind", "sentence"),
    [
        ("revertFailed", "The fault of run t/1/0/n1/1 on n1 could not be reverted: stuck"),
        ("halted", "The cluster was halted from n1 by ops: stuck"),
    ],
)
async def test_each_kind_has_its_sentence(tmp_path: Path, kind: str, sentence: str) -> None:
    notice = replace(VERDICT, kind=kind, task="t", run="t/1/0/n1/1", node="n1", reason="stuck")
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(notice)
    assert receiver.bodies[0]["text"] == sentence


async def test_the_http_proxy_of_the_environment_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with NotificationReceiver() as receiver:
        monkeypatch.setenv("http_proxy", receiver.url.removesuffix("/hook"))
        monkeypatch.setenv("no_proxy", "other.example")
        await webhook(tmp_path, "http://127.0.0.1:1/hook").send(VERDICT)
        assert receiver.got[0][0]["Host"] == "127.0.0.1:1"
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        assert "cannot connect:" in await delivery_error(webhook(tmp_path, "http://127.0.0.1:1/hook"))


async def test_a_receiver_can_subscribe_to_failures_only(tmp_path: Path) -> None:
    async with NotificationReceiver() as receiver:
        settings = NotifierSettings("pager", WEBHOOK, receiver.url, secret_file(tmp_path, KEY), only_failures=True)
        notifier = Notifier(settings, SystemClock(), CLUSTER, run_probe)
        for verdict in "passed", "failed", "observed", "inconclusive", "":
            await notifier.send(replace(VERDICT, verdict=verdict))
    assert [body["verdict"] for body in receiver.bodies] == ["failed", "inconclusive", ""]


async def test_a_receiver_of_failures_hears_of_an_accepted_one_only_if_its_faults_remain(tmp_path: Path) -> None:
    cluster = SuiteCluster()
    cluster.nodes["n1"].incarnation += 1
    cluster.must(cluster.registration("n1", notifiers=["pager"]))
    cluster.script |= {"shop-db-slow": [FAILS], "shop-db-down": [FAILS]}
    cluster.complete(suite_of(cell_experiment("shop-db-slow", acceptance="The fix is planned."), "shop-db-down"))
    verdicts = [notice for notice in cluster.state.notices.values() if notice.task]
    accepted, other = sorted(verdicts, key=lambda notice: notice.task, reverse=True)
    async with NotificationReceiver() as receiver:
        settings = NotifierSettings("pager", WEBHOOK, receiver.url, secret_file(tmp_path, KEY), only_failures=True)
        for notice in (accepted, other, replace(accepted, unconfirmed_nodes=NameSample.from_names(["n1"]))):
            await Notifier(settings, SystemClock(), CLUSTER, run_probe).send(notice)
    sent = [(body["task"], body["revertUnconfirmed"]) for body in receiver.bodies]
    assert sent == [(other.task, False), (accepted.task, True)]


async def test_every_receiver_hears_that_a_fault_may_still_be_active(tmp_path: Path) -> None:
    notice = replace(VERDICT, verdict="passed", reason="", unconfirmed_nodes=NameSample.from_names(["a", "b", "c"]))
    async with NotificationReceiver() as receiver:
        settings = NotifierSettings("pager", WEBHOOK, receiver.url, secret_file(tmp_path, KEY), only_failures=True)
        await Notifier(settings, SystemClock(), CLUSTER, run_probe).send(notice)
        await slack(tmp_path, receiver.url).send(notice)
    webhook_payload, slack_payload = receiver.bodies
    assert webhook_payload["revertUnconfirmed"]
    assert webhook_payload["text"] == (
        "Task checkout-1 has ended: completed, verdict passed. Its faults may still be active on a, b and 1 more: "
        "the revert is not confirmed. Run `raftchaos fault list`."
    )
    assert slack_payload["text"].startswith(webhook_payload["text"])


def suite_notice(exit_code: int) -> Notice:
    run = EndedSuiteRun(WEEKLY_RUN.id, "weekly", None, SuiteOutcome(WEEKLY_RUN.counts, exit_code))
    return replace(VERDICT, kind="suiteRunEnded", task="", status="", verdict="", reason="", suite_run=run)


async def test_the_end_of_a_suite_run_is_sent_with_its_summary(tmp_path: Path) -> None:
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(suite_notice(1), WEEKLY_RUN)
        await slack(tmp_path, receiver.url).send(suite_notice(1), WEEKLY_RUN)
    webhook_payload, slack_payload = receiver.bodies
    run = webhook_payload["suiteRun"]
    assert (run["passedShare"], run["counts"]["failed"], run["failures"][0]["harm"]) == (17 / 24, 5, "lostWrites")
    assert run["untested"] == [{"service": "api", "dependency": "minio"}]
    assert webhook_payload["text"].endswith(f"verdict failed. {WEEKLY_RUN.summary.headline}")
    first, title, worst, *_, report, _ = slack_payload["text"].splitlines()
    weakness = WEEKLY_RUN.summary.weaknesses[0]
    assert (first, title) == (webhook_payload["text"], "New failures:")
    assert worst == f"• {weakness.title}. {weakness.impact} Fix in {weakness.service}: {weakness.fix}"
    assert report == f"The whole report: raftchaos suite show {WEEKLY_RUN.id} --report report.html"


async def test_a_chat_is_not_told_again_of_a_failure_that_is_known_or_accepted(tmp_path: Path) -> None:
    cells = [
        failed("known-db-slow", 1, earlier=HAD_FAILED),
        failed("accepted-db-slow", 1, acceptance="The fix is planned."),
        failed("<!channel>\n*new*-db-slow", 1),
    ]
    async with NotificationReceiver() as receiver:
        await slack(tmp_path, receiver.url).send(suite_notice(1), view_of(cells))
    (body,) = receiver.bodies
    _, _, only_failure, _, _ = body["text"].splitlines()
    assert r"Fix in &lt;!channel&gt;\n*new*: " in only_failure
    assert ("<" in body["text"], body["mrkdwn"]) == (False, False)


@pytest.mark.parametrize(
    ("console_url", "api_address", "console"),
    [
        (None, "peer-1.example:7480", "https://peer-1.example:7480"),
        (None, "[fd00::1]:7480", "https://[fd00::1]:7480"),
        (None, "127.0.0.1:7480", None),
        (None, "raftchaos-0.raftchaos.raftchaos.svc:7480", None),
        ("https://chaos.example/", "127.0.0.1:7480", "https://chaos.example"),
    ],
)
async def test_a_run_has_a_link_only_if_its_reader_can_reach_that(
    tmp_path: Path, console_url: str | None, api_address: str, console: str | None
) -> None:
    async with NotificationReceiver() as receiver:
        for kind, secret in ((WEBHOOK, KEY), (SLACK, receiver.url)):
            settings = NotifierSettings("x", kind, receiver.url, secret_file(tmp_path, secret), console_url=console_url)
            await Notifier(settings, SystemClock(), CLUSTER, run_probe).send(suite_notice(1), WEEKLY_RUN, api_address)
    webhook_payload, slack_payload = receiver.bodies
    url = console and f"{console}/#/services/runs/{WEEKLY_RUN.id}"
    assert webhook_payload["suiteRun"]["url"] == url
    assert f"The whole report: {url or 'raftchaos suite show'}" in slack_payload["text"]


async def test_a_chat_gets_one_message_with_the_result_that_a_restart_has_settled(tmp_path: Path) -> None:
    cluster = WatchedSystem(shop=Service(WORKER, after_fault=activity(link((6,), (7,))), after_restart=WORKER))
    cluster.nodes["n1"].incarnation += 1
    capabilities = list(cluster.state.nodes["n1"].capabilities)
    cluster.must(cluster.registration("n1", capabilities=capabilities, notifiers=["pager", "chat"]))
    view = cluster.complete(suite_of(watching("shop-db-down"), may_restart_services=True))
    task, restart, end = cluster.state.notices.values()
    async with NotificationReceiver() as hook, NotificationReceiver() as chat:
        for notifier in (webhook(tmp_path, hook.url), slack(tmp_path, chat.url)):
            await notifier.send(task)
            await notifier.send(restart)
            await notifier.send(end, view)
    (message,) = chat.bodies
    assert f"verdict failed. {view.summary.weaknesses[0].title}." in message["text"]
    assert "New failures:" in message["text"]
    task_body, restart_body, _ = hook.bodies
    origin = {"suite": "weekly", "suiteRun": view.id, "experiment": "shop-db-down"}
    assert (task_body["verdict"], task_body["suiteTask"]) == ("inconclusive", {**origin, "restartedService": None})
    assert restart_body["suiteTask"] == {**origin, "restartedService": "shop"}
    assert ", the restart of shop after shop-db-down, has ended" in restart_body["text"]


async def test_a_chat_hears_at_once_what_a_task_of_a_suite_has_left_behind(tmp_path: Path) -> None:
    of_suite = replace(VERDICT, origin=SuiteTaskOrigin("weekly", "weekly-1", Attempt("shop-db-slow", 1)))
    accepted = replace(VERDICT, is_accepted=True)
    broken = Announcement((BrokenService(name="shop", since_ms=0, environment="", task="checkout-1"),))
    urgent = [
        replace(of_suite, is_accepted=True, unconfirmed_nodes=NameSample.from_names(["n1"])),
        replace(VERDICT, kind="revertFailed", verdict=""),
        replace(VERDICT, kind="problem", verdict="", announcement=broken),
    ]
    chat = slack(tmp_path, "https://chat.example/hook")
    assert [notice for notice in (of_suite, accepted, *urgent) if chat.wants(notice)] == urgent
    body = json.loads(webhook_body(CLUSTER, accepted))
    assert (body["accepted"], "verdict failed (accepted)" in body["text"]) == (True, True)


async def test_a_suite_run_that_tested_nothing_is_sent_with_the_reason(tmp_path: Path) -> None:
    refused = cell("shop-db-slow", CellOutcome.NOT_TESTED, None, error="web2 has a warning.")
    view = view_of([refused], WEEKLY_RUN.earlier_runs, exit_code=5)
    notice = replace(suite_notice(5), suite_run=EndedSuiteRun(view.id, "weekly", None, SuiteOutcome(view.counts, 5)))
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(notice, view)
        await slack(tmp_path, receiver.url).send(notice, view)
        await slack(tmp_path, receiver.url).send(notice)
    webhook_payload, slack_payload, payload_without_view = receiver.bodies
    assert webhook_payload["text"].endswith("verdict inconclusive. No test has run: web2 has a warning.")
    assert webhook_payload["suiteRun"]["passedShare"] is None
    assert slack_payload["text"].startswith(webhook_payload["text"])
    assert "%" not in slack_payload["text"]
    assert "No test has run." in payload_without_view["text"]


@pytest.mark.parametrize(("advice_length", "failure_count"), [(1500, 1), (4000, 0)])
async def test_a_summary_is_shortened_until_it_can_be_sent(
    tmp_path: Path, advice_length: int, failure_count: int
) -> None:
    cells = [failed(f"service{number}-db-slow", 1, advice="ä" * (advice_length // 2)) for number in range(300)]
    async with NotificationReceiver() as receiver:
        for notifier in (webhook(tmp_path, receiver.url), slack(tmp_path, receiver.url)):
            await notifier.send(suite_notice(1), view_of(cells))
    webhook_payload, slack_payload = receiver.bodies
    assert len(webhook_payload["suiteRun"].get("failures", ())) == failure_count
    assert ("Fix in" in slack_payload["text"]) == (failure_count > 0)
    assert "The whole report: " in slack_payload["text"]


async def test_only_a_suite_run_that_has_passed_is_no_failure(tmp_path: Path) -> None:
    async with NotificationReceiver() as receiver:
        settings = NotifierSettings("pager", WEBHOOK, receiver.url, secret_file(tmp_path, KEY), only_failures=True)
        for exit_code in (0, 1, 4, 6):
            await Notifier(settings, SystemClock(), CLUSTER, run_probe).send(suite_notice(exit_code))
    sent = [(body["suiteRun"]["exitCode"], body["revertUnconfirmed"]) for body in receiver.bodies]
    assert sent == [(1, False), (4, False), (6, True)]


async def test_a_receiver_of_failures_hears_of_a_weaker_cell_and_of_a_problem(tmp_path: Path) -> None:
    weaker_run = EndedSuiteRun(WEEKLY_RUN.id, "weekly", None, SuiteOutcome(replace(WEEKLY_RUN.counts, weaker=1), 0))
    broken = BrokenService(name="shop", since_ms=0, environment="staging", task="t", experiment="shop-db-down")
    problem = replace(VERDICT, kind="problem", verdict="", reason="", announcement=Announcement((broken,)))
    async with NotificationReceiver() as receiver:
        settings = NotifierSettings("pager", WEBHOOK, receiver.url, secret_file(tmp_path, KEY), only_failures=True)
        for notice in (replace(suite_notice(0), suite_run=weaker_run), problem):
            await Notifier(settings, SystemClock(), CLUSTER, run_probe).send(notice)
    run_body, problem_body = receiver.bodies
    assert run_body["suiteRun"]["counts"]["weaker"] == 1
    assert problem_body["problems"][0]["kind"] == "brokenService"
    assert problem_body["text"] == (
        "The task t has left shop in staging broken, at 1970-01-01 00:00 UTC. "
        "Restart it, and run `raftchaos repaired shop`."
    )


def warning_notice(kind: str, warning: WordedWarning, end_cause: EndCause | None = None) -> Notice:
    node = warning.report.node
    return Notice("17-0", kind, 0, "", "", node, "", "", "", "", ("pager",), warning=warning, end_cause=end_cause)


async def test_every_receiver_hears_of_each_change_of_a_warning(tmp_path: Path) -> None:
    notices = [
        warning_notice("warningBegan", disk_warning()),
        warning_notice("warningUrgent", disk_warning(urgency=Urgency.URGENT)),
        *(warning_notice("warningEnded", WordedWarning(disk_warning().report), cause) for cause in EndCause),
    ]
    async with NotificationReceiver() as hook, NotificationReceiver() as chat:
        settings = NotifierSettings("pager", WEBHOOK, hook.url, secret_file(tmp_path, KEY), only_failures=True)
        for notifier in (Notifier(settings, SystemClock(), CLUSTER, run_probe), slack(tmp_path, chat.url)):
            for notice in notices:
                await notifier.send(notice)
    subject = "The warning about the disk usage of /var at n1"
    assert [body["text"] for body in hook.bodies] == [
        "New warning at n1. Act soon: /var will be full in 3 days.",
        "A warning at n1 has become urgent. Act soon: /var will be full in 3 days.",
        f"{subject} is resolved.",
        f"{subject} has been dropped, because the metric could not be analyzed for an hour or more. "
        "The problem may still exist.",
        f"{subject} has been dropped, because the node has left the cluster. The problem may still exist.",
    ]
    assert [body["text"].splitlines()[0] for body in chat.bodies] == [body["text"] for body in hook.bodies]
    assert chat.bodies[0]["text"].splitlines()[1] == "Free space."
    (key,) = {body["warning"]["key"] for body in hook.bodies}
    assert hook.bodies[1]["warning"] == {
        "key": key,
        "metric": 'disk_percent{mountpoint="/var"}',
        "objective": None,
        "urgent": True,
        "recommendation": "Free space.",
        "endCause": None,
    }


async def test_the_labels_of_a_series_stay_text(tmp_path: Path) -> None:
    label = 'disks{mount="<!channel> *a* \\"}'
    notice = warning_notice("warningEnded", disk_warning(objective="disks", label=label), EndCause.RESOLVED)
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(notice)
        await slack(tmp_path, receiver.url).send(notice)
    webhook_payload, slack_payload = receiver.bodies
    assert label in webhook_payload["text"]
    assert label.replace("<", "&lt;").replace(">", "&gt;") in slack_payload["text"]


@pytest.mark.parametrize("character", ['"', "&"])
async def test_the_largest_warning_can_be_sent(tmp_path: Path, character: str) -> None:
    notice = warning_notice("warningUrgent", largest_warning(character))
    async with NotificationReceiver() as receiver:
        await webhook(tmp_path, receiver.url).send(notice)
        await slack(tmp_path, receiver.url).send(notice)
    assert [len(body) <= MAX_BODY_CHARS for _, body in receiver.got] == [True, True]


async def test_an_error_status_is_a_failure(tmp_path: Path) -> None:
    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        return web.Response(status=500, text="boom")

    async with NotificationReceiver(answer) as receiver:
        assert await delivery_error(webhook(tmp_path, receiver.url)) == "got status 500, expected 2xx"


async def test_a_redirect_is_not_followed(tmp_path: Path) -> None:
    async with NotificationReceiver() as other:

        async def answer(body: dict[str, Any]) -> web.StreamResponse:
            return web.Response(status=307, headers={"Location": other.url})

        async with NotificationReceiver(answer) as receiver:
            assert "status 307" in await delivery_error(webhook(tmp_path, receiver.url))
        assert not other.got


async def test_a_hanging_receiver_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.monitoring.notifiers.notifier.NOTICE_TIMEOUT", 0.3)

    async def answer(body: dict[str, Any]) -> web.StreamResponse:
        await asyncio.sleep(30)
        return web.Response()

    async with NotificationReceiver(answer) as receiver:
        assert await delivery_error(webhook(tmp_path, receiver.url)) == "no response within 0.3 s"


async def test_an_unreachable_receiver_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "cannot connect:" in await delivery_error(webhook(tmp_path, f"http://127.0.0.1:{free_port()}/hook"))
    assert "DNS lookup failed" in await delivery_error(webhook(tmp_path, "https://nowhere.invalid/hook"))

    def find_no_name(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", find_no_name)
    assert "resolved" in await delivery_error(webhook(tmp_path, "https://nowhere.invalid/hook"))


async def test_a_delivery_can_be_retried_after_a_thread_could_not_be_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_to_start(*_: object) -> None:
        raise RuntimeError("can't start new thread")

    async with NotificationReceiver() as receiver:
        notifier = webhook(tmp_path, receiver.url.replace("127.0.0.1", "localhost"))
        with monkeypatch.context() as patched:
            patched.setattr(threads, "start_new_thread", fail_to_start)
            assert "cannot connect:" in await delivery_error(notifier)
        await notifier.send(VERDICT)


async def test_a_certificate_is_verified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    certificate, key = write_certificate(tmp_path, "localhost")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    async with NotificationReceiver(tls=tls) as receiver:
        assert "certificate is not trusted" in await delivery_error(webhook(tmp_path, receiver.url))
        assert not receiver.got
        monkeypatch.setenv("SSL_CERT_FILE", certificate)
        await webhook(tmp_path, receiver.url).send(VERDICT)
        assert len(receiver.got) == 1


def test_a_secret_that_others_may_read_is_refused(tmp_path: Path) -> None:
    path = Path(secret_file(tmp_path, KEY))
    path.chmod(0o644)
    with pytest.raises(HostEnvironmentError, match="holds secrets"):
        Notifier(NotifierSettings("pager", WEBHOOK, "http://127.0.0.1:1", str(path)), SystemClock(), "", run_probe)


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        (WEBHOOK, "short", "has 5 bytes"),
        (WEBHOOK, "x" * 5000, "expected 16 to 4096"),
        (SLACK, "http://example.com/services/T0/SECRET", "found no valid URL"),
        (SLACK, "no url SECRET", "found no valid URL"),
        (SLACK, "ünlesbar SECRET", "found no valid URL"),
    ],
)
def test_a_bad_secret_is_refused_without_being_shown(tmp_path: Path, kind: str, text: str, message: str) -> None:
    with pytest.raises(HostEnvironmentError, match=message) as caught:
        Notifier(NotifierSettings("x", kind, "https://a.b", secret_file(tmp_path, text)), SystemClock(), "", run_probe)
    assert "SECRET" not in str(caught.value)


def test_a_missing_secret_names_its_file(tmp_path: Path) -> None:
    with pytest.raises(HostEnvironmentError, match="nothing-here"):
        Notifier(
            NotifierSettings("x", WEBHOOK, "https://a.b", str(tmp_path / "nothing-here")), SystemClock(), "", run_probe
        )
