"""How to fix each kind of weakness of a service. The diagnosis of an experiment and a scan give the same advice.

Every function returns full sentences. `names` stands for the dependencies that had the fault, such as "redis".
"""

import re
from typing import Final

AUDIT_EXAMPLE: Final = "--audit 'POST http://shop.example/orders name={record}' '/orders/{record}'"
"""The option of `raftchaos init --service` with which the experiments look for lost jobs."""

_POSTGRESQL_NAME: Final = re.compile(r"postgres|pgsql|pgbouncer|pgpool|patroni|\bpg\b|:[56]432\b", re.IGNORECASE)
"""The names of dependencies that are PostgreSQL or one of its proxies. The advice for any other names no driver."""
_CLIENT_CONCLUSIONS: Final = {
    "401": "that their credentials are wrong",
    "403": "that they lack permission",
    "404": "that the data does not exist",
    "410": "that the data was deleted",
}
"""What a client concludes from a status."""


def errors_from(names: str) -> str:
    """Return a phrase for the errors that a service got from its dependencies, which may be unknown."""
    return f"errors from {names}" if names else "the error"


def add_timeout(names: str) -> str:
    """Return the fix for a request that waits too long."""
    if not names:
        return "Find out what the request waits for, and limit that wait with a timeout."
    return (
        f"Give calls to {names} a shorter timeout that also covers retries and the wait for a connection. When it "
        "expires, discard the connection, and use a fallback or report an error."
    )


def reconnect(names: str) -> str:
    """Return the fix for a service that keeps failing after a fault."""
    return f"Make the client for {names} discard broken connections and open new ones, and limit its backoff."


def recover_sooner() -> str:
    """Return the fix for a service that recovers late for an unknown reason."""
    return (
        "Find what delays the recovery: a long backoff, a circuit breaker that stays open, broken connections that "
        "are kept, or a backlog of work."
    )


def run_alone() -> str:
    """Return the fix for an experiment whose failure may stem from the faults of another one."""
    return "Repeat the experiment while no other one is running. Only then does a failure count."


def restore_state(names: str) -> str:
    """Return the fix for a service whose requests keep failing, when nothing shows which of the usual causes it is."""
    return (
        f"Find what delays the recovery: broken connections to {names} that are kept, a long backoff, a circuit "
        "breaker that stays open, or something that is set up only once, such as a script, a subscription or an "
        "address."
    )


def keep_reconnecting(names: str) -> str:
    """Return the fix for a client that has given up."""
    return f"Let the client for {names} go on trying to reconnect, without a limit on its attempts."


def find_delay(names: str) -> str:
    """Return the next step for a service that recovers late, when no fix is known because the cause is not."""
    return f"The cause is unknown. Find in the service's log what it was waiting for after {names} was back."


def resume_work(names: str) -> str:
    """Return the fix for a service that is connected again, but no longer does its work."""
    return (
        f"Make the loop that takes jobs or messages start again after each error from {names}. Reconnecting "
        "alone is not enough."
    )


def leave_old_connections(names: str) -> str:
    """Return the fix for a client that stays with a server which is gone."""
    return f"{_give_up_silent_connections(names)} An idle one needs a heartbeat for that, about every 30 s."


def limit_unacknowledged_data(names: str) -> str:
    """Return the fix for a client that waits for a server which has not even acknowledged its call."""
    driver = " With PostgreSQL's libpq, `tcp_user_timeout=10000` does that." if _POSTGRESQL_NAME.search(names) else ""
    return f"{_give_up_silent_connections(names)}{driver}"


def _give_up_silent_connections(names: str) -> str:
    return f"Close a connection to {names} when a call on it gets no reply within seconds, and open a new one."


def send_http2_pings(names: str) -> str:
    """Return the fix for a client that keeps a dead HTTP/2 connection, on which only single calls time out."""
    return (
        f"Let the HTTP/2 connection to {names} send pings, and close it if one gets no reply. For gRPC, set the "
        "channel's `grpc.keepalive_time_ms` and `grpc.keepalive_timeout_ms`."
    )


def use_other_instances(names: str) -> str:
    """Return the advice for a client that keeps calling the one instance of a dependency that is lost."""
    return (
        f"Give the client all instances of {names}, and make it try the next one after a timeout as well as after a "
        "refused connection."
    )


def use_other_name_servers() -> str:
    """Return the advice for a service that suffers while the first of its name servers is lost."""
    return "Make lookups turn to the next name server sooner, as with `options timeout:1` in /etc/resolv.conf."


def end_retry_storm(names: str) -> str:
    """Return the fix for a service whose retries outlast the fault that has caused them."""
    return (
        f"Each request now makes more calls than before the fault, so retries probably keep {names} overloaded. Give "
        "them a budget, such as one retry for every ten successful calls, and fail at once when that is spent."
    )


def forget_failed_lookups() -> str:
    """Return the fix for a service that keeps failing after DNS is back."""
    return (
        "Look up a name again after its lookup has failed. Cache neither the failure, nor a fallback that was chosen "
        "because of it: only a response says that a name does not exist."
    )


def keep_starting(names: str) -> str:
    """Return the fix for a service that exits at its start, and whose supervisor gives up."""
    return (
        f"Let the service's supervisor go on starting it until {names} responds. In systemd, set `Restart=always` "
        "with `RestartSec=3`: by default, it gives up after five starts in 10 s."
    )


def finish_start(names: str) -> str:
    """Return the fix for a service that goes on without what it could not set up at its start."""
    return f"Do not go on without {names} at the start: retry what the service sets up there until it succeeds."


def discard_read_only_connections(names: str) -> str:
    """Return the fix for a client that keeps its connections to a primary that has become a replica."""
    return f"Close a connection to {names} after a read-only error, instead of returning it to the pool."


def resolve_again(names: str) -> str:
    """Return the fix for a client that keeps an address after the name has moved."""
    return f"Look up the name of {names} for each new connection, instead of keeping its address."


def try_other_instance(service: str) -> str:
    """Return the fix for the callers of a service, which wait for an instance that is cut off."""
    return (
        f"Give the load balancer or client that calls {service} a short timeout for connecting, and let it try "
        "another instance when that expires."
    )


def add_bulkhead(names: str) -> str:
    """Return the fix for a service whose calls to one dependency hold up all of its requests."""
    return f"Limit how many threads or connections may wait for {names} at once, and fail further calls immediately."


def close_old_client(names: str) -> str:
    """Return the fix for a service that holds more after each outage."""
    return f"Close the old pool or client for {names} before opening a new one, or create it only once."


def add_fallback(names: str) -> str:
    """Return the fix for requests that fail although their dependency is meant to be optional."""
    return f"Catch {errors_from(names)}, and respond with a fallback, such as a cached or a default value."


def keep_running(names: str) -> str:
    """Return the fix for a service that exits because of a fault."""
    return (
        f"Find the uncaught error at the end of the service's log, and handle it. Look for a call to {names} that "
        "nothing waits for, such as a background write, and for an error on an idle connection."
    )


def report_failure(names: str) -> str:
    """Return the fix for a service that reports a success although a dependency failed."""
    return (
        f"Check where the code ignores {errors_from(names)}, and make it report an error when it cannot complete "
        "its work."
    )


def keep_jobs(names: str) -> str:
    """Return the fix for a service that loses work that it has accepted."""
    return f"Acknowledge a job only when its result is stored, and retry it after {errors_from(names)}."


def make_idempotent() -> str:
    """Return the fix for a service that repeats work."""
    return "Give each job or write an idempotency key, so that a retry does no harm."


def correct_status(names: str, status: str, *, is_redirect: bool) -> str:
    """Return the consequence of a status that hides an outage, and its fix."""
    if is_redirect:
        consequence = "Users are sent elsewhere, and monitoring sees no error."
    elif conclusion := _CLIENT_CONCLUSIONS.get(status):
        consequence = f"Clients will conclude {conclusion}."
    else:
        consequence = "This status hides the outage."
    return (
        f"{consequence} Check where the service mistakes {errors_from(names)} for a missing session or record, and "
        "respond with 503 instead."
    )


def make_fewer_calls(names: str, unit: str) -> str:
    """Return the fix for a request whose calls add up. `unit` is the plural word for them, such as "queries"."""
    return f"Make fewer {unit} to {names} per request: combine them, cache their results, or send them concurrently."


def limit_retries() -> str:
    """Return the fix for a retry storm."""
    return "Limit retries: use few, with exponential backoff, at only one level of the call chain."
