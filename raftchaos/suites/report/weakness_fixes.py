"""The one fix for a weakness, for the program and the protocol that were seen.

Each fix has cured a sample service with its weakness. What is only plausible belongs among the other causes.
"""

import re
from collections.abc import Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.experiments.cells import WORKLOAD_FAULTS, CellStatus, Harm, MatrixCell, WeaknessCause
from raftchaos.experiments.reasons.service import Suspect
from raftchaos.reports import fixes
from raftchaos.suites.report.labels import on_one_line
from raftchaos.suites.report.weaknesses import CellGroup
from raftchaos.verdicts.wording.replacement_sentences import REPLACEMENT_FIXES
from raftchaos.verdicts.wording.service_sentences import Advice

_PROGRAM: Final = re.compile(r"(?<![a-z])(nginx|pgbouncer)(?![a-z])(?![^/]*/)")
"""The name of a service stands in if its program is not on record. The name of a namespace says nothing."""
_PROGRAM_FIXES: Final[dict[tuple[str | None, WeaknessCause], str]] = {
    ("nginx", WeaknessCause.OLD_ADDRESS): (
        "Let nginx look up {dependency} again: set `resolver`, and name the host by a variable in `proxy_pass`."
    ),
    ("nginx", WeaknessCause.NO_TIMEOUT): (
        "Give nginx short timeouts for {dependency}, such as `proxy_connect_timeout 3s` and `proxy_read_timeout 8s`."
    ),
    ("pgbouncer", WeaknessCause.SILENT_CONNECTIONS): (
        "Set `tcp_user_timeout = 10000` in `pgbouncer.ini`, so that a connection to {dependency} is given up after "
        "10 s of silence."
    ),
}
_PROTOCOL_FIXES: Final[dict[tuple[str | None, WeaknessCause], str]] = {
    ("postgresql", WeaknessCause.SILENT_CONNECTIONS): (
        "Give up a connection to {dependency} that stays silent for 10 s: with a driver that uses libpq, add "
        "`tcp_user_timeout=10000` to its connection settings."
    ),
    ("grpc", WeaknessCause.SILENT_CONNECTIONS): (
        "Let the gRPC channel to {dependency} send pings: set `grpc.keepalive_time_ms` to 10000 and "
        "`grpc.keepalive_timeout_ms` to 5000."
    ),
    ("grpc", WeaknessCause.NO_TIMEOUT): "Give each gRPC call to {dependency} a deadline of a few seconds.",
    ("redis", WeaknessCause.NO_TIMEOUT): (
        "Give the Redis client timeouts of about 1 s, both for connecting to {dependency} and for a reply."
    ),
}
_GENERAL_FIXES: Final = {
    WeaknessCause.WORK_NOT_RESUMED: fixes.resume_work,
    WeaknessCause.BROKEN_CONNECTIONS: fixes.reconnect,
    WeaknessCause.SILENT_CONNECTIONS: fixes.leave_old_connections,
    WeaknessCause.OLD_ADDRESS: fixes.resolve_again,
    WeaknessCause.NO_TIMEOUT: fixes.add_timeout,
    WeaknessCause.NO_BULKHEAD: fixes.add_bulkhead,
    WeaknessCause.LOST_WRITES: fixes.keep_jobs,
    WeaknessCause.UNKNOWN_DELAY: fixes.find_delay,
}
_OTHER_CAUSES: Final = {
    WeaknessCause.WORK_NOT_RESUMED: (
        "The service may not subscribe again after it has reconnected.",
        "It may set up something only once that the dependency has forgotten, such as a queue or a script.",
    ),
    WeaknessCause.BROKEN_CONNECTIONS: (
        "The client may give up after some attempts, or wait very long between them.",
        "A circuit breaker may stay open.",
        "The service may set up something only once, such as a script, a subscription or an address.",
    ),
    WeaknessCause.SILENT_CONNECTIONS: (
        "An idle connection also needs a heartbeat or a TCP keep-alive. The latter does not help a call that waits.",
        "The pool may take back a connection on which a call has timed out.",
        "The client may reconnect to an address that it has cached.",
    ),
    WeaknessCause.OLD_ADDRESS: ("The client may keep its connections to the old address.",),
    WeaknessCause.NO_TIMEOUT: (
        "A timeout may not cover the wait for a free connection of the pool.",
        "Retries may multiply the timeout.",
    ),
    WeaknessCause.LOST_WRITES: (
        "Whoever hands out the jobs may not take one back from a worker that it has lost.",
        "A database may confirm a write before a replica has it.",
    ),
    WeaknessCause.UNKNOWN_DELAY: (
        "The client may wait very long between its attempts to connect.",
        "A circuit breaker may stay open.",
        "The service may have to work off a backlog.",
    ),
    WeaknessCause.NO_BULKHEAD: ("The calls may have no timeout, or a long one.",),
}


def fix_for(group: CellGroup) -> Advice:
    """Return the fix for the cause that some cells share, and the other causes. Code is between backticks."""
    cell = group.cells[0]
    dependency = cell.position.dependency
    template = None
    if cell.blamed_instead is None and dependency is not None:
        program = cell.program or _program_in_name(group.service)
        template = _PROGRAM_FIXES.get((program, group.cause)) or _PROTOCOL_FIXES.get((cell.protocol, group.cause))
    advice = Advice(template.format(dependency=dependency)) if template else _general_advice(group)
    alternatives = (*_OTHER_CAUSES.get(group.cause, ()), *advice.alternatives)
    return Advice(on_one_line(advice.fix), tuple(map(on_one_line, alternatives)))


def place_of_fix(group: CellGroup) -> str:
    """Return what has to be changed, as the end of "Fix in ..."."""
    service = on_one_line(group.service)
    return f"the callers of {service}" if group.cause is WeaknessCause.SLOW_FAILOVER else service


def _program_in_name(service: str) -> str | None:
    match = _PROGRAM.search(service.lower())
    return None if match is None else match[1]


def _general_advice(group: CellGroup) -> Advice:
    worst = group.cells[0]
    if worst.blames_dependency:
        return Advice(
            f"The cause is not known. Look in the log of {group.service} for why it went on failing after the fault."
        )
    if group.cause is WeaknessCause.SLOW_FAILOVER:
        return Advice(fixes.try_other_instance(group.service))
    # A task that has seen the cause also knows its details, such as what a silent connection carried.
    for cell in group.cells:
        if cell.blamed_instead is None and cell.advice and cell.cause is group.cause:
            return Advice(cell.advice, cell.alternatives)
    if worst.audit is not None and worst.audit.has_only_repeated:
        return Advice(fixes.make_idempotent())
    dependency = format_names(group.dependencies) or "a dependency"
    if group.cause in _GENERAL_FIXES:
        return Advice(_GENERAL_FIXES[group.cause](dependency))
    return Advice(worst.advice or _fix_for_harm(worst, dependency), worst.alternatives)


def _fix_for_harm(cell: MatrixCell, dependency: str) -> str:
    if cell.harm is Harm.CRASHED:
        return fixes.keep_running(dependency)
    if cell.harm is Harm.LEAKED:
        return fixes.close_old_client(dependency)
    if cell.position.fault in WORKLOAD_FAULTS:
        return REPLACEMENT_FIXES[Suspect.NO_PRE_STOP]
    return fixes.add_fallback(dependency)


def urgent_step(cell: MatrixCell, well_ms: int | None = None) -> str | None:
    """Return what has to be done at once for a service that a cell has left broken, or None if nothing has.

    Args:
        well_ms: The latest time at which a cell has seen the service well, as `last_seen_well` gives it.
    """
    if not cell.is_service_broken or (well_ms is not None and cell.ended_ms is not None and well_ms > cell.ended_ms):
        return None
    service = on_one_line(cell.blamed_service)
    when = "if nobody has since" if cell.is_carried_over else "now"
    if cell.restart_effect is not None:
        return f"Check {service} and its callers {when}."
    place = f" on {format_names(cell.nodes)}" if cell.nodes and cell.blamed_instead is None else ""
    return f"Restart {service}{place} {when}."


def last_seen_well(cells: Sequence[MatrixCell]) -> dict[str, int]:
    """Return for each service when the latest cell ended that it has passed, or after which a restart has cured it."""
    times_ms: dict[str, int] = {}
    for cell in cells:
        is_cured = cell.restart_effect is not None and cell.restart_effect.are_users_well
        if cell.ended_ms is not None and (is_cured or cell.status is CellStatus.PASSED):
            times_ms[cell.blamed_service] = max(times_ms.get(cell.blamed_service, 0), cell.ended_ms)
    return times_ms
