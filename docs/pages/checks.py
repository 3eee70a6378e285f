"""Generate docs/reference/checks.md, which gives each check of the scan its rule, an example and the fix."""

from typing import Final, NamedTuple

from docs.pages.docstrings import member_docstrings, name_table_section
from raftchaos.scan.checks.framework.check import BaseCheck, JobCheck
from raftchaos.scan.checks.framework.registry import built_in_checks
from raftchaos.scan.history.jobs import WorkerFault

_HEAD: Final = """# The checks of a scan

This page is generated (`make pages`); do not edit it.

A [scan](../guides/scan.md) reports a finding where your service breaks one of these {count} rules. Select checks with
`--check NAME` or `--skip-check NAME`, or [add your own](../guides/extend.md#add-a-check).
A name such as `unsafe_retry.crash` stands for a part of a check, which you can also select or skip by itself.
For common libraries, there is [tested code](advice.md) for the fixes.
"""


class _Illustration(NamedTuple):
    """A typical violation of a check's rule, and its remedy."""

    example: str
    fix: str


_ILLUSTRATIONS: Final = {
    "accepted_work": _Illustration(
        "An export gets status 202 and runs in a thread. After a deployment, it never finishes.",
        "Store the job in a broker or a table before the response, and remove it only after its work is done.",
    ),
    "background": _Illustration(
        "After a short outage of Redis, the service never subscribes to its channel again.",
        "Catch errors inside the background loop, and reconnect with a pause. Let a job retry, or record its failure.",
    ),
    "cache": _Illustration(
        "A product page returns 500 while Redis is down, although the database has the data.",
        "Treat an error of the cache as a miss. Write to the cache only after the source has responded successfully.",
    ),
    "duplicate_jobs": _Illustration(
        "A worker is killed before it acknowledges a finished job, and the queue hands that job out again.",
        "Store the job's ID together with its work, and skip known IDs.",
    ),
    "duplicate_write": _Illustration(
        "The payment provider's reply is lost, so the service charges the customer again.",
        "Create an idempotency key once, and send it in every attempt.",
    ),
    "effect_without_commit": _Illustration(
        "The customer is charged, but the order's COMMIT fails, so nothing records the charge.",
        "Commit a pending record before the call, or write the call to an outbox table in the same transaction.",
    ),
    "empty_result": _Illustration(
        "While the database is down, `GET /orders` returns an empty list with status 200.",
        "Respond with 503, or mark the response as incomplete.",
    ),
    "fail_open": _Illustration(
        "The query for blocked users fails, and a blocked user is let in.",
        "Tell an error from an empty result, and let the request fail after an error.",
    ),
    "failover": _Illustration(
        "The pool keeps its connections to the former primary, which refuses every write.",
        "Close a connection when a write on it is refused as read-only.",
    ),
    "invariant": _Illustration(
        "After an interrupted transfer, your script finds that the balances no longer add up.",
        "Put the writes that belong together into one transaction. Restore the data before a replay.",
    ),
    "isolation": _Illustration(
        "All threads wait for a hanging payment provider, so the health check fails too.",
        "Limit how many calls may wait for one dependency at once, and give them a short timeout.",
    ),
    "late_commit": _Illustration(
        "A job is enqueued before its order is committed. The worker finds no order, and drops the job.",
        "Enqueue the job after the commit.",
    ),
    "late_write": _Illustration(
        "A request returns 504, but a retry in the background still charges the customer.",
        "When a request gives up, cancel its retries and the writes that it has queued.",
    ),
    "latency_amplification": _Illustration(
        "A list of 50 orders makes 50 queries in sequence, so a delay of 20 ms adds a second.",
        "Fetch the data with one call, such as a join or a pipeline.",
    ),
    "leak": _Illustration(
        "Each failed query keeps its connection, until the pool is empty.",
        "Release the connection on every path, as with `finally`. Roll back first, and close it if that fails.",
    ),
    "partial_write": _Illustration(
        "The driver reconnects within a transaction, so the items are stored without their order.",
        "After an error, roll back, and retry the whole transaction or nothing.",
    ),
    "race_condition": _Illustration(
        "After a double click, both requests see that a voucher is unused, and both redeem it.",
        "Lock the row from the read to the write, or use a unique constraint or a conditional UPDATE. "
        "In SQLite, start the transaction with `BEGIN IMMEDIATE`.",
    ),
    "readiness": _Illustration(
        "`/ready` queries the database, but returns 200 although that and all requests fail.",
        "Respond with 503 if a required dependency is down, and with 200 if only an optional one is.",
    ),
    "recovery": _Illustration(
        "Redis is back after a restart, but the service keeps using its dead connection.",
        "Replace broken connections, reconnect with a backoff, and keep an error from ending the process.",
    ),
    "redelivery": _Illustration(
        "A provider delivers a payment's webhook twice, and the account is credited twice.",
        "Store the ID under a unique constraint, in the same transaction as the work. If it is known, report success.",
    ),
    "retry_storm": _Illustration(
        "A failing call is repeated in a loop without a pause.",
        "Limit the attempts, pause for longer after each one, and respect `Retry-After`.",
    ),
    "shutdown": _Illustration(
        "At SIGTERM the service exits at once, and an open checkout gets no response.",
        "Stop listening, wait for the open requests, and only then close the clients and exit.",
    ),
    "startup": _Illustration(
        "The service starts while its database is down, and runs without its settings until the next restart.",
        "Repeat a failed call until it succeeds, or exit so that a supervisor starts the service again.",
    ),
    "swallowed_error": _Illustration(
        "An UPDATE fails, but the response says that the settings were saved.",
        "Find where the code ignores the error, and let the request fail or retry the write.",
    ),
    "timeout": _Illustration(
        "Redis stops responding, and `GET /cart` is still waiting after ten seconds.",
        "Set a timeout in the client, both for calls and for opening a connection.",
    ),
    "transaction_conflict": _Illustration(
        "After a deadlock, the service retries its transaction, and sends the mail within it a second time.",
        "Begin each attempt with a new transaction, load its objects again, and move outside calls out of it.",
    ),
    "unfinished_jobs": _Illustration(
        "A killed worker loses the jobs that it had fetched ahead.",
        "Acknowledge a job only after its work is done, and let the queue hand out stalled jobs again. "
        "[The guide](../guides/job-queues.md) has settings for common queues.",
    ),
    "unsafe_retry": _Illustration(
        "A request commits a payment, but fails to update the order. Its retry gets 400, so the order stays unpaid.",
        "Make the writes in one transaction, or let a retry continue where the first attempt has stopped.",
    ),
    "wrong_status": _Illustration(
        "The session store is down, so users get 401, and their clients discard valid tokens.",
        "Respond with 503 when a dependency fails.",
    ),
}
"""The illustration of each built-in check. The page cannot be generated while one is missing."""


def checks_page() -> str:
    """Return the text of the page."""
    parts_by_name: dict[str, list[BaseCheck]] = {}
    for check in built_in_checks():
        parts_by_name.setdefault(check.base_name, []).append(check)
    sections = [_section(name, parts) for name, parts in sorted(parts_by_name.items())]
    trials = name_table_section(
        "Trials of a worker",
        "The scan of a [worker](../guides/job-queues.md) tries these faults. Select one with `--trial`.",
        member_docstrings(WorkerFault),
    )
    return "\n".join([_HEAD.format(count=len(sections)), *sections, trials])


def _section(name: str, parts: list[BaseCheck]) -> str:
    """Return the section of a check, with the rule of each of its parts."""
    lines = [f"## {name}", ""]
    for part in sorted(parts, key=lambda part: (isinstance(part, JobCheck), part.name)):
        if isinstance(part, JobCheck):
            label = "Rule for workers"
        elif part.name == name:
            label = "Rule"
        else:
            label = f"Rule of `{part.name}`"
        lines.append(f"- **{label}:** {part.summary}")
    illustration = _ILLUSTRATIONS[name]
    lines += [f"- **Example:** {illustration.example}", f"- **Fix:** {illustration.fix}", ""]
    return "\n".join(lines)
