"""A realistic name for each word by which the checks of failed calls guess what a call is for."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.checks import duplicate_write, fail_open, race_condition, retry_storm, swallowed_error
from raftchaos.scan.planning import repetitions
from tests.support.proxy.changes import record
from tests.support.repeated_requests import write
from tests.support.scan_traces import RESET, call, good, interrupted, judged, knowledge_of, profile

QUERY_PATHS = """
    /products/_search /_msearch /api/v1/query /graphql /db/_find /items/filter /v2/files/list_folder /v1/accounts/lookup
    /v1/getUser /_mget /products/_count /v1/permissions/check /captcha/verify /addresses/validate /oauth/introspect
    /oauth/token /login /v1/auth /invoices/preview /templates/render /v1/embeddings
"""
BOOKKEEPING_TABLES = """
    cache_entries django_session sessions access_log logs audit_entries price_history user_activity seen_items visits
    metric_values metrics daily_stats statistics analytics_rows track_clicks telemetry traces
"""
LOOKUP = call("payments", "GET /users/*")


def judged_when_ignored(write: Call) -> object:
    """Return the judgment of a request that succeeds although its only write has failed."""
    request = profile("POST /orders", [write])
    return judged(swallowed_error.CHECK, request, interrupted(request, [structs.replace(write, **RESET)], good()))


@pytest.mark.parametrize("path", [*QUERY_PATHS.split(), "/charges"])
def test_a_post_that_only_asks_may_be_repeated(path: str) -> None:
    post = call("payments", f"POST {path}")
    request = profile("POST /orders", [post])
    history = interrupted(request, [structs.replace(post, **RESET), post], good(), fault="lose_reply")
    expected = duplicate_write.WriteRepeated(2) if path == "/charges" else duplicate_write.MAY_BE_REPEATABLE
    assert judged(duplicate_write.CHECK, request, history) == expected


@pytest.mark.parametrize("table", [*BOOKKEEPING_TABLES.split(), "orders"])
def test_bookkeeping_may_be_lost(table: str) -> None:
    judgment = judged_when_ignored(call("postgresql", f"INSERT {table}"))
    assert (judgment is swallowed_error.MAY_BE_BEST_EFFORT) is (table != "orders")


@pytest.mark.parametrize("column", ["last_sign_in_at", "last_used", "last_active_at", "last_accessed", "last_visit"])
def test_the_time_of_the_last_use_may_be_lost(column: str) -> None:
    update = write("UPDATE users", **{column: "now"})
    assert judged_when_ignored(update) is swallowed_error.MAY_BE_BEST_EFFORT


@pytest.mark.parametrize("command", ["HSET", "HMSET", "SADD", "ZADD", "SETEX"])
def test_redis_as_the_only_store_holds_data_in_its_collections(command: str) -> None:
    judgment = judged_when_ignored(structs.replace(call("redis", "SET"), name=command))
    assert (judgment is swallowed_error.MAY_BE_BEST_EFFORT) is (command == "SETEX")


@pytest.mark.parametrize("command", ["EVALSHA", "FCALL"])
def test_the_writes_of_a_script_cannot_be_added_up(command: str) -> None:
    script = structs.replace(call("redis", "EVAL"), name=command)
    request = profile("POST /orders", [script, call("postgresql", "INSERT orders")])
    assert repetitions.UNREADABLE_WRITE in race_condition.CHECK.plan(request, request.calls[0], knowledge_of(request))


@pytest.mark.parametrize(
    "column", ["last_error", "failed_at", "retry_at", "attempts", "is_stale", "sync_pending", "checked_at", "disabled"]
)
def test_an_unusual_update_may_record_a_failed_read(column: str) -> None:
    def update(name: str) -> Call:
        return call("postgresql", "UPDATE users", change=record(f"UPDATE users SET {name} = $1").change)

    request = profile("POST /sync", [LOOKUP, update("email")])
    history = interrupted(request, [structs.replace(LOOKUP, **RESET), update(column)], good())
    expected = fail_open.UnusualWrite("UPDATE users", good()) if column == "disabled" else fail_open.MAY_RECORD_FAILURE
    assert judged(fail_open.CHECK, request, history) == expected


@pytest.mark.parametrize("collection", ["documents", "drafts"])
@pytest.mark.parametrize("prefix", ["api", "rest", "v2", "*"])
def test_the_prefix_of_an_api_is_no_collection(prefix: str, collection: str) -> None:
    copy = call("payments", f"POST /{prefix}/documents")
    deletion = call("payments", f"DELETE /{prefix}/{collection}/*")
    request = profile("POST /archive", [copy, deletion])
    history = interrupted(request, [structs.replace(copy, **RESET), deletion], good())
    expected = fail_open.OverwrittenWithoutCopy(deletion.name, good()) if collection == "documents" else None
    assert judged(fail_open.CHECK, request, history) == expected


@pytest.mark.parametrize("library", ["Boto3/1.40.0", "aws-sdk-js/3.700.0", "aiobotocore/2.24.0", "python-httpx/0.28.1"])
def test_the_clients_of_aws_need_not_respect_retry_after(library: str) -> None:
    request = profile("GET /avatar", [call("payments", "GET /avatars/*", kind=CallKind.READ)])
    knowledge = replace(knowledge_of(request), client_libraries={"payments": library})
    trials = retry_storm.CHECK.plan(request, request.calls[0], knowledge)
    statuses = [trial.faults[0].parameters.get("statusCode") for trial in trials]
    assert (429 in statuses) is library.startswith("python-httpx")
