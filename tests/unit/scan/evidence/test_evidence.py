"""The choice of a finding's line and log, and the removal of secrets from them."""

import functools
import sys
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.proxy.calls.sql_literals import without_literals
from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.evidence.logs import TrialLogs, error_messages, logged_frames
from raftchaos.scan.evidence.stacks import Frame, Origin, Snapshots, Stack, find_caller, waiting_stacks
from raftchaos.scan.evidence.timeline import normal_timeline, trial_timeline
from raftchaos.scan.model.sqlite import EMPTY_TRANSACTION, selector_of_transaction
from raftchaos.scan.procedures.locate import sampling_trials
from raftchaos.scan.reports.details import location_lines
from raftchaos.scan.results.finding_details import EventKind, FindingDetails, NoLocation
from raftchaos.scan.secrets.redaction import Redactor, secrets_in
from raftchaos.scan.source_lines.hooks import python_stacks
from raftchaos.scan.source_lines.process_inspector import command_words
from tests.support.scan_traces import RESET, bad, call, good, interrupted, profile

HANDLER = Frame("shop.py", 10, "cart")
OTHER = Frame("shop.py", 20, "refresh")


def library(module: str) -> Frame:
    return Frame(f"{module}.py", 1, "call", module, Origin.LIBRARY)


@pytest.mark.parametrize(
    ("stacks", "expected"),
    [
        ([(library("redis"), HANDLER), (library("asyncio.tasks"), OTHER)], HANDLER),
        ([(library("redis"), HANDLER), (library("redis"), OTHER)], None),
        ([(library("redis"), library("django.core.handlers.base"), OTHER)], None),
        ([(library("redis"), library("shop.views"), library("uvicorn"))], library("shop.views")),
        ([(library("redis"), library("uvicorn"))], None),
    ],
)
def test_only_a_certain_caller_is_named(stacks: list[tuple[Frame, ...]], expected: Frame | None) -> None:
    caller = find_caller([Stack(frames) for frames in stacks], {"uvicorn", "shop"})
    assert (caller and caller.frames[0]) == expected


def forwarding(frame: Frame) -> Frame:
    return replace(frame, forwards=True)


DJANGO_QUERY = (library("psycopg.cursor"), library("django.db.backends.utils"))
ORM = (library("django.db.backends.utils"), library("django.db.models.query"))
DJANGO_SERVER = (library("django.core.handlers.base"), library("gunicorn.workers"))
STORE = library("store.views")
SMTP = Frame("smtplib.py", 1, "getreply", "smtplib", Origin.RUNTIME)
CELERY_WORKER = (library("celery.app.trace"), library("billiard.pool"), library("celery.worker.worker"))
RQ_WORKER = (replace(library("rq.job"), function="_execute"), library("rq.worker.base"))
ENQUEUE = (library("redis"), library("kombu"), library("celery.app.amqp"), library("celery.app.task"))


@pytest.mark.parametrize(
    ("frames", "expected"),
    [
        ((*DJANGO_QUERY, forwarding(OTHER), *ORM, HANDLER, *DJANGO_SERVER), HANDLER),
        ((*DJANGO_QUERY, OTHER, *ORM, HANDLER, *DJANGO_SERVER), OTHER),
        ((*DJANGO_QUERY, forwarding(library("tagger")), *ORM, STORE, *DJANGO_SERVER), STORE),
        ((*DJANGO_QUERY, forwarding(library("tagger")), *ORM, *DJANGO_SERVER), None),
        ((library("redis"), library("django_redis"), library("django.contrib.sessions"), *DJANGO_SERVER), None),
        ((library("redis"), library("kombu"), STORE, forwarding(library("framework")), library("waitress")), STORE),
        ((library("urllib3"), library("requests"), forwarding(library("tracing")), STORE, *DJANGO_SERVER), STORE),
        ((library("urllib3"), library("requests"), forwarding(library("executor"))), None),
        ((*DJANGO_QUERY, library("django.views.generic.detail"), STORE, *DJANGO_SERVER), STORE),
        ((SMTP, library("store.vendor.mail"), STORE, *CELERY_WORKER), STORE),
        ((SMTP, STORE, replace(library("dramatiq.actor"), function="__call__"), library("dramatiq.worker")), STORE),
        ((SMTP, library("django.core.mail"), STORE, *RQ_WORKER), STORE),
        ((library("redis"), library("kombu"), library("celery.backends.redis"), *CELERY_WORKER), None),
        ((library("redis"), library("rq.worker.base"), OTHER), None),
        ((*ENQUEUE, forwarding(STORE), *DJANGO_SERVER), forwarding(STORE)),
    ],
)
def test_the_line_is_in_the_application_and_not_in_a_wrapper(frames: tuple[Frame, ...], expected: Frame | None) -> None:
    caller = find_caller([Stack(frames)], ())
    assert (caller and caller.frames[0]) == expected


def test_the_hook_sees_which_frames_call_a_function_that_they_were_given() -> None:
    def execute() -> list[dict[str, Any]]:
        return python_stacks._describe_stack(python_stacks._calling_frames(sys._getframe()))

    def wrapper(function: Callable[[], Any]) -> Any:
        return function()

    class Middleware:
        def __init__(self) -> None:
            self.inner = functools.partial(wrapper, execute)

        def __call__(self) -> Any:
            return self.inner()

    class Application:
        def handle(self) -> Any:
            return Middleware()()

    assert [frame["forwards"] for frame in Application().handle()[:4]] == [False, True, True, False]


def test_a_function_that_is_imported_on_the_spot_was_not_given() -> None:
    from json import dumps  # noqa: PLC0415

    assert not python_stacks._was_given(sys._getframe(), dumps.__code__)


def test_the_await_in_a_callback_is_named_rather_than_the_call_of_its_library() -> None:
    facade = Frame("database.js", 1, "transaction", "orm", Origin.LIBRARY)
    session = Frame("session.js", 1, "transaction", "orm", Origin.LIBRARY)
    promises = [(session, facade, HANDLER), (HANDLER,), (OTHER, session, HANDLER), (session, HANDLER)]
    caller = find_caller([Stack(frames, created_at=1.0) for frames in promises], ())
    assert (caller and caller.frames[0]) == OTHER


def test_a_promise_that_an_earlier_call_has_left_in_a_helper_does_not_give_its_callers() -> None:
    query = Frame("database.js", 5, "query")
    promises = [(library("pg"), query, OTHER), (library("pg"), query, HANDLER), (query, HANDLER), (HANDLER,)]
    caller = find_caller([Stack(frames, created_at=1.0) for frames in promises], ())
    assert (caller and caller.frames) == (query, HANDLER)


@pytest.mark.parametrize(
    ("main_package", "expected"),
    [("@acme/shop", "@acme/shop"), ("@acme/cli", "@acme/query"), ("pm2", None), (None, None)],
)
def test_the_package_of_the_main_module_precedes_its_scope(main_package: str | None, expected: str | None) -> None:
    frames = tuple(map(library, ("pg", "@acme/query", "@acme/shop", "express")))
    caller = find_caller([Stack(frames, created_at=1.0, main_package=main_package)], {"acme", "pg"})
    assert (caller and caller.frames[0].module) == expected


@pytest.mark.parametrize(
    ("has_responded", "is_timer_periodic", "expected"),
    [(True, True, HANDLER), (True, False, None), (False, True, None)],
)
def test_a_promise_outside_of_requests_is_named_only_as_the_sole_later_work(
    has_responded: bool, is_timer_periodic: bool, expected: Frame | None
) -> None:
    job, timer = (Stack((frame,), created_at=1.0, is_background=True) for frame in (HANDLER, OTHER))
    after = [replace(timer, created_at=2.0)] if is_timer_periodic else []
    stacks = waiting_stacks(Snapshots([], [job, timer], after, called_at=1.0, has_responded=has_responded))
    caller = find_caller(stacks, ())
    assert (caller and caller.frames[0]) == expected


def test_a_stack_that_outlasts_the_call_did_not_wait_for_it() -> None:
    handler, other = Stack((HANDLER,)), Stack((OTHER,))
    assert waiting_stacks(Snapshots([], [handler, other], [other], called_at=1.0)) == [handler]


def test_a_line_belongs_to_a_trial_if_only_that_causes_it_every_time() -> None:
    logs = TrialLogs()
    logs.add_normal("12:00:01 warning: slow request 17")
    logs.add(b"trial", '12:00:02 warning: slow request 18\nerror: by chance\n{"err": {"message": "reset"}, "id": 1}')
    logs.add(b"trial", '12:00:03 warning: slow request 19\n{"err": {"message": "reset"}, "id": 2}')
    assert error_messages(logs.lines(b"trial")) == ["reset"]


HANDLED = "During handling of the above exception, another exception occurred:"
CAUSED = "The above exception was the direct cause of the following exception:"
NO_HOST = "urllib3.exceptions.NameResolutionError: no such host"
NO_AVATAR = "requests.exceptions.ConnectionError: no avatar"
DRIVER_ERROR = "psycopg2.OperationalError: connection lost"
DATABASE_ERROR = "django.db.utils.OperationalError: connection lost"
ROLLBACK_ERROR = "django.db.utils.InterfaceError: connection already closed"


@pytest.mark.parametrize(
    ("parts", "messages"),
    [
        ([NO_HOST, CAUSED, NO_AVATAR, HANDLED, DRIVER_ERROR, CAUSED, DATABASE_ERROR], [DRIVER_ERROR, DATABASE_ERROR]),
        (["KeyError: 1", HANDLED, "OSError: disk full"], ["OSError: disk full"]),
        ([NO_HOST, HANDLED, DATABASE_ERROR, HANDLED, ROLLBACK_ERROR], [DATABASE_ERROR, ROLLBACK_ERROR]),
        ([DRIVER_ERROR, NO_HOST, HANDLED, DATABASE_ERROR], [DRIVER_ERROR, DATABASE_ERROR]),
        ([DRIVER_ERROR, HANDLED], [DRIVER_ERROR]),
    ],
    ids=["within an except block", "built-in", "a failed rollback", "an earlier traceback", "cut off"],
)
def test_an_exception_that_was_being_handled_does_not_hide_the_failure(parts: list[str], messages: list[str]) -> None:
    traceback = 'Traceback (most recent call last):\n  File "views.py", line 3, in register\n    work()\n'
    logs = TrialLogs()
    logs.add(b"trial", "\n\n".join(part if part in (HANDLED, CAUSED) else traceback + part for part in parts))
    assert error_messages(logs.lines(b"trial")) == messages


@pytest.mark.parametrize(
    "line",
    ["\t/app/shop.go:7 +0x1d", "app/shop.rb:7:in `cart'", "#0 /app/shop.php(7): f()", "   at F() in /a.cs:line 7"],
)
def test_a_logged_stack_trace_has_frames(line: str) -> None:
    assert [frame.line for frame in logged_frames(["shop.go:3: a logger's prefix", line])] == [7]


@pytest.mark.parametrize(
    "line",
    [
        "(Connection: pgsql, SQL: select * from t where code = hidden)",
        "Command # 1 (SET name hidden) of pipeline caused error",
        "GET /items?hidden failed",
        "cannot reach postgresql://shop:a@hidden@db/shop",
        "GET /cart?code=hidden failed",
        "Authorization: Bearer hidden",
        "host=db password=hidden",
        "failed: 'SELECT 1 WHERE a = 'hidden''",
        "can't run SELECT E'hidden",
        "DETAIL: Key (name)=(hidden) already exists",
        "unknown user hidden4711",
        "rejected an%20old%20hidden",
        "cannot open shop:hidden@tcp(db:3306)/shop",
    ],
)
def test_a_log_line_loses_its_secrets(line: str) -> None:
    assert "hidden" not in Redactor(secrets_in({"API_KEY": "an old hidden", "DB_PASSWORD": "password"})).log_line(line)


@pytest.mark.parametrize("header", ["Basic YW5uOmhpZGRlbg==", "Basic aGlkZGVuOg==", "sid=hidden==; theme=dark"])
def test_a_log_line_loses_the_parsed_parts_of_a_header(header: str) -> None:
    assert Redactor([header, "Basic plans"]).log_line("Error: cannot check hidden") == "Error: cannot check …"


@pytest.mark.parametrize("comment", [" /* hidden */", " /* hidden", "//hidden", "#hidden"])
def test_a_source_line_loses_its_comment(comment: str) -> None:
    assert Redactor().source_line("this.#run(key)" + comment) == "this.#run(key)"


def test_an_ordinary_error_and_the_structure_of_code_stay() -> None:
    error = "psycopg2.OperationalError: server closed the connection unexpectedly"
    assert Redactor().log_line(error) == error
    assert Redactor().source_line("""run("a = 'hidden'", key, 'x')  # hidden""") == """run("…", key, '…')"""


@pytest.mark.parametrize(
    ("sql", "mysql", "expected"),
    [
        (
            "SELECT \"a1\" FROM t2\n WHERE b = 'it''s' AND c IN (12, $1)",
            False,
            'SELECT "a1" FROM t2 WHERE b = ? AND c IN (?, $1)',
        ),
        ('SELECT `a` /* hidden */ WHERE b = "hidden"', True, "SELECT `a` WHERE b = ?"),
        ("SELECT 'a\\', 'hidden'", True, "SELECT ..."),
        ("SELECT $x$hidden$x$", False, "SELECT ..."),
        ("SELECT 'hidden", False, "SELECT ..."),
    ],
)
def test_a_statement_loses_its_literals(sql: str, mysql: bool, expected: str) -> None:
    assert without_literals(sql.encode(), mysql=mysql) == expected


def test_only_the_name_of_the_program_may_begin_with_that_of_its_package():
    words = command_words(["venv/bin/shop_server", "--config", "redis_settings.yaml"])
    assert "shop" in words
    assert "redis" not in words


def test_a_process_names_its_installed_package_if_a_script_has_started_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["venv/bin/store_server", "--password", "hidden"])
    monkeypatch.setitem(sys.modules, "store", sys)
    named_packages = tuple(python_stacks._named_packages())
    frames = (STORE, library("werkzeug.serving"))  # The driver of SQLite has no frames.

    caller = find_caller([Stack(frames, named_packages=named_packages)], {"start"})

    assert (caller and caller.frames[0]) == STORE
    assert "hidden" not in named_packages
    assert find_caller([Stack(frames)], {"start"}) is None


def test_a_sqlite_transaction_without_a_write_is_not_held() -> None:
    calls = [
        call("postgresql", "UPDATE polls", connection=1),
        call("postgresql", "COMMIT", connection=1, previous_name="UPDATE polls"),
        call("postgresql", "COMMIT", connection=2, previous_name=EMPTY_TRANSACTION),
    ]
    request = profile("POST /vote", [replace(each, protocol=CallProtocol.SQLITE) for each in calls])

    selectors = [selector_of_transaction(trial.faults[0]) for trial in sampling_trials(request, "postgresql")]

    assert [selector and selector.writes for selector in selectors] == [("UPDATE polls",)] * 2


@pytest.mark.parametrize("reason", NoLocation)
def test_the_reason_for_a_missing_line_fits_into_one_line(reason: NoLocation) -> None:
    (line,) = location_lines(FindingDetails(no_location=reason))
    assert line.startswith("No source line: ")
    assert len(f"10. {line}") <= 80


def test_both_timelines_show_the_same_part_of_a_long_request() -> None:
    calls = [call("postgresql", name) for number in range(30) for name in (f"SELECT table{number}", "UPDATE totals")]
    request = profile("POST /orders", calls)
    history = interrupted(request, [*calls[:41], call("postgresql", "UPDATE totals", **RESET)], bad())
    for events in (trial_timeline(history), normal_timeline(request, history)):
        texts = {event.text for event in events}
        assert {"SELECT table19", "SELECT table20"} <= texts
        assert "SELECT table0" not in texts


def test_a_timeline_keeps_a_write_that_is_far_from_the_fault() -> None:
    reads = [call("postgresql", f"SELECT table{number}") for number in range(30)]
    calls = [call("postgresql", "INSERT orders"), *reads]
    request = profile("POST /orders", [*calls, call("postgresql", "UPDATE totals")])
    events = trial_timeline(interrupted(request, [*calls, call("postgresql", "UPDATE totals", **RESET)], bad()))
    assert [event.text for event in events if event.kind is EventKind.WRITE] == ["INSERT orders", "UPDATE totals"]


def test_the_commit_of_an_unknown_poller_does_not_look_like_that_of_a_lost_write() -> None:
    def transaction(statement: str) -> list[Call]:
        return [call("postgresql", name, in_transaction=name != "BEGIN") for name in ("BEGIN", statement, "COMMIT")]

    request = profile("POST /uploads", [call("postgresql", "INSERT uploads")])
    later = [*transaction("SELECT schedules"), *transaction("INSERT errors")]
    history = interrupted(request, [call("postgresql", "INSERT uploads", **RESET)], good(), after_response=later)
    texts = [event.text for event in trial_timeline(history) if event.dependency]
    assert texts == ["INSERT uploads", "SELECT schedules", "BEGIN", "INSERT errors", "COMMIT"]
