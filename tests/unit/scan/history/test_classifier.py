"""The roles of tables and columns: by the user's options, by evidence, and by a guess from their names."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.roles import NO_OVERRIDES, Basis, Classification, Role, TableOverrides
from tests.support.repeated_requests import write
from tests.support.scan_traces import call, profile

NEW_LOG = write("INSERT logs")
READ_LOGS = call("postgresql", "SELECT logs")
UPDATE_LOGS = write("UPDATE logs", hours=8)
UPSERT_LOGS = structs.replace(NEW_LOG, change=structs.replace(UPDATE_LOGS.change, operation=WriteOperation.UPSERT))
DATA_BY_EVIDENCE = Classification(Role.DATA, Basis.EVIDENCE)
GUESSED_LOG = Classification(Role.BOOKKEEPING, Basis.GUESS)


def classify(call: Call, *others: RequestProfile, overrides: TableOverrides = NO_OVERRIDES) -> Classification:
    request = profile("POST /checkout", [call])
    return Classifier.of([request, *others], Background(), overrides).classify(call, request)


@pytest.mark.parametrize(
    "use",
    [
        READ_LOGS,
        UPDATE_LOGS,
        UPSERT_LOGS,
        call("postgresql", "UPDATE logs"),
        call("postgresql", "SELECT users", tables_read=("users", "logs")),
        structs.replace(READ_LOGS, name="find logs", protocol=CallProtocol.MONGODB),
    ],
    ids=["read", "update", "upsert", "unreadable update", "join", "MongoDB"],
)
def test_a_table_that_any_request_reads_or_updates_holds_data(use: Call) -> None:
    assert classify(NEW_LOG, profile("POST /other", [use])) == DATA_BY_EVIDENCE


def test_a_table_that_only_gains_and_loses_rows_is_judged_by_its_name() -> None:
    assert classify(NEW_LOG, profile("POST /prune", [write("DELETE logs")])) == GUESSED_LOG
    assert classify(write("INSERT orders")) == Classification(Role.DATA, Basis.GUESS)


def test_a_counter_in_redis_is_judged_by_its_key() -> None:
    assert classify(call("redis", "INCR", change=write("UPDATE stats", value="+").change)) == GUESSED_LOG


def test_a_write_that_a_reading_request_makes_too_is_bookkeeping() -> None:
    touch = write("UPDATE logins", state="new")
    reader = profile("GET /cart", [call("postgresql", "SELECT logins"), touch])
    assert classify(touch, reader) == Classification(Role.BOOKKEEPING, Basis.EVIDENCE)
    assert classify(touch, reader, overrides=TableOverrides(data=("logins",))).role is Role.DATA


def test_a_table_whose_rows_reading_requests_rewrite_is_bookkeeping() -> None:
    reader = profile("GET /cart", [write("UPDATE logins", state="new")])
    for each in (write("INSERT logins", key="a", state="empty"), write("DELETE logins")):
        assert classify(each, reader) == Classification(Role.BOOKKEEPING, Basis.EVIDENCE)


def test_a_table_of_which_reading_requests_change_little_is_judged_by_its_name() -> None:
    reader = profile("GET /page", [write("UPDATE articles", views="+"), write("UPDATE users", address="::1")])
    assert classify(write("INSERT articles", title="a", views=0), reader) == Classification(Role.DATA, Basis.GUESS)
    new_user = write("INSERT users", login="a", mail="b", address="::1")
    assert classify(new_user, reader) == Classification(Role.DATA, Basis.GUESS)


def test_a_reading_request_that_notes_a_visit_hides_no_other_write_of_that_table() -> None:
    reader = profile("GET /me", [write("UPDATE users", last_seen="now"), write("UPDATE posts", views="+")])
    for each in (write("UPDATE users", balance="+"), write("INSERT users", mail="a"), write("UPDATE posts", title="a")):
        assert classify(each, reader) == Classification(Role.DATA, Basis.GUESS)
    assert classify(write("UPDATE posts", views="+", updated_at="now"), reader).role is Role.BOOKKEEPING


def test_sessions_that_expire_are_no_data_although_reading_requests_only_read_them() -> None:
    reader = profile("GET /cart", [call("postgresql", "SELECT django_session"), call("postgresql", "SELECT offers")])
    assert classify(write("UPDATE django_session", ValueKind.TIME, state="a", expire_date=9), reader) == GUESSED_LOG
    assert classify(write("UPDATE django_session", state="a"), reader) == DATA_BY_EVIDENCE
    assert classify(write("UPDATE offers", ValueKind.TIME, state="a", expire_date=9), reader) == DATA_BY_EVIDENCE


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (write("UPDATE sessions", data="BAh7", updated_at="now"), GUESSED_LOG),
        (write("INSERT solid_cache_entries", key="a", value="b", byte_size=2), GUESSED_LOG),
        (write("INSERT objectcache", keyname="a", value="b"), GUESSED_LOG),
        (write("INSERT SPRING_SESSION_ATTRIBUTES", ATTRIBUTE_BYTES="b"), GUESSED_LOG),
        (write("UPDATE sessions", title="Keynote", seats=9), DATA_BY_EVIDENCE),
        (write("UPDATE sessions", value=90), DATA_BY_EVIDENCE),
        (write("UPDATE settings", value="dark"), DATA_BY_EVIDENCE),
        (write("UPDATE activities", ValueKind.TIME, data="a", deadline=9), DATA_BY_EVIDENCE),
    ],
)
def test_a_table_that_is_read_is_a_cache_only_if_its_name_and_its_columns_agree(
    entry: Call, expected: Classification
) -> None:
    reader = profile("GET /cart", [call("postgresql", f"SELECT {entry.name.split()[1]}")])
    assert classify(entry, reader) == expected


@pytest.mark.parametrize("column", ["val", "payload", "blob", "sess", "session", "session_vars"])
def test_the_columns_in_which_libraries_store_a_session(column: str) -> None:
    assert classify(write("UPDATE sessions", **{column: "a"})) == GUESSED_LOG


def test_a_query_with_several_writes_has_the_role_of_the_most_important() -> None:
    assert classify(structs.replace(NEW_LOG, tables_written=("logs", "orders"))).role is Role.DATA


def test_a_table_that_many_requests_write_is_a_history_unless_one_reads_it() -> None:
    entry = write("INSERT ledger")
    writers = [profile(f"POST /{name}", [write(f"INSERT {name}"), entry]) for name in ("loans", "fees", "gifts")]
    assert classify(entry, *writers[:2]).role is Role.DATA
    assert classify(entry, *writers) == Classification(Role.HISTORY, Basis.GUESS)
    assert classify(entry, *writers, profile("GET /sum", [call("postgresql", "SELECT ledger")])) == DATA_BY_EVIDENCE


def test_the_words_of_a_request_are_its_purpose_unless_it_is_a_webhook() -> None:
    request = profile("POST /event", [])
    classifier = Classifier(NO_OVERRIDES)
    assert classifier.classify_table("events", request).role is Role.DATA
    assert classifier.classify_table("events", replace(request, is_webhook=True)).role is Role.ATTEMPTS


def test_a_call_to_another_service_is_no_record_of_attempts() -> None:
    assert classify(call("payments", "POST /refund-requests")).role is Role.DATA
    assert classify(call("payments", "POST /metrics")) == GUESSED_LOG


@pytest.mark.parametrize("pattern", ["shop.logs", "logs", "LOGS", "log*", "shop.*"])
def test_an_option_overrides_the_guess(pattern: str) -> None:
    overrides = TableOverrides(data=(pattern,), logs=("*",))
    assert classify(write("INSERT shop.logs"), overrides=overrides) == Classification(Role.DATA, Basis.OPTION)


def test_an_option_overrides_the_evidence() -> None:
    overrides = TableOverrides(logs=("logs",))
    assert classify(UPDATE_LOGS, overrides=overrides) == Classification(Role.BOOKKEEPING, Basis.OPTION)


@pytest.mark.parametrize(("pattern", "is_data"), [("users.last_seen", True), ("users", False), ("user*", False)])
def test_an_option_changes_the_role_of_a_column_only_if_it_names_that(pattern: str, is_data: bool) -> None:
    result = classify(write("UPDATE users", last_seen="now"), overrides=TableOverrides(data=(pattern,)))
    assert (result.role is Role.DATA) is is_data


TABLES = {
    Role.BOOKKEEPING: """audit_events audits activities histories auditlog changelog eventlog accesslog activitylog
        requestlog shop_logentry caches""",
    Role.ATTEMPTS: "order_events webhook_deliveries hook_payloads rate rate_limits",
    Role.QUEUE: """job delayed_jobs mail_queue outbox job_record task_runs celery_taskmeta celery_taskresult
        solid_queue_ready_executions""",
    Role.HISTORY: "wiki_pagechange",
    Role.DATA: """deliveries event_tickets events.registrations request_items rate_plans exchanges catalogs blog_posts
        tasks job_applications payroll_runs""",
}
COLUMNS = {
    Role.BOOKKEEPING: """updated_at modified_by changed_on updated_unix date_modified lastSeenAt updated_by_id etag
        editor updater_id last_action last_edited_by last_modifier""",
    Role.DEADLINE: "retry_until",
    Role.ATTEMPTS: "attempt_count retries _rev revision",
    Role.FAILURE: "error_message next_retry_at last_attempt_at last_check pending_review",
    Role.DATA: """countries entries deliveries checkout_total checked_in amount_received modified_price paid valid
        creditor revision_number last_number""",
}


@pytest.mark.parametrize(("role", "name"), [(role, name) for role in TABLES for name in TABLES[role].split()])
def test_the_guess_for_a_table(role: Role, name: str) -> None:
    assert Classifier(NO_OVERRIDES).classify_table(name) == Classification(role, Basis.GUESS)


@pytest.mark.parametrize(("role", "name"), [(role, name) for role in COLUMNS for name in COLUMNS[role].split()])
def test_the_guess_for_a_column(role: Role, name: str) -> None:
    assert Classifier(NO_OVERRIDES).classify_column("orders", name) == Classification(role, Basis.GUESS)
