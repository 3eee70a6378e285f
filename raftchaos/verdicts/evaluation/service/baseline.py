"""The usual behavior of a service before the first fault, and the time that it takes to observe it."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import Defect, FailingRoute, MissingProcesses, StoppedWork
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import MAX_BASELINE_SECONDS
from raftchaos.verdicts.evaluation.service import answers, content, processes, work
from raftchaos.verdicts.evaluation.service.processes import ProcessBaseline
from raftchaos.verdicts.evaluation.service.records import Evidence, Expectations, Second
from raftchaos.verdicts.evaluation.service.work import WorkBaseline

_STEADY_BASELINE_SECONDS: Final = 25
"""The time in which work that comes every five seconds shows to be steady."""
_SILENT_BASELINE_SECONDS: Final = 90
"""How long to wait for the first messages of a service that is connected, since its producer may be pausing."""
_UNHEALTHY_BASELINE_SECONDS: Final = 20
"""The time that a service which does not work gets before the task gives up. It may just be starting."""
_HEALTH_SECONDS: Final = 8
"""The latest seconds, which decide whether the service works."""
_BASELINE_REQUESTS: Final = 8
_FLAWLESS_BASELINE_SECONDS: Final = 130
"""The longest wait for the requests which show that a route usually has no errors."""
_KEPT_CONNECTION_MS: Final = 3000
"""The age from which a connection is taken to outlast its call, as in discovery."""


class Baseline(NamedTuple):
    """The usual routes, processes and kinds of message of an instance."""

    seconds: Sequence[Second]
    observed_seconds: int
    """The number of all records before the first fault, of which `seconds` are the latest."""
    routes: answers.Baselines
    calling_routes: set[str]
    processes: ProcessBaseline
    work: WorkBaseline
    has_dependency: bool
    is_of_watcher: bool
    is_of_caller: bool
    losses: Sequence[content.Loss] = ()
    """The routes and checks whose responses have since fallen far below their usual sizes."""


def learn_baseline(all_seconds: Sequence[Second], expectations: Expectations) -> Baseline:
    """Return what is usual in the records before the first fault, of which there is at least one."""
    seconds = all_seconds[-MAX_BASELINE_SECONDS:]
    calling_routes = answers.find_calling_routes(seconds)
    return Baseline(
        seconds=seconds,
        observed_seconds=len(all_seconds),
        routes=answers.learn_routes(seconds, all_seconds[:-MAX_BASELINE_SECONDS]),
        calling_routes=calling_routes,
        processes=processes.learn_processes(seconds),
        work=work.learn_work(seconds, expectations, serves_requests=bool(calling_routes)),
        has_dependency=expectations.dependency is not None,
        is_of_watcher=expectations.watcher is not None,
        is_of_caller=expectations.watcher is not None and expectations.watcher.is_caller,
    )


def connects_for_each_call(seconds: Sequence[Second]) -> bool:
    """Return whether a service was seen to connect to the dependency repeatedly, and to keep no connection.

    A pool that has merely run empty shows either no new connection, or one that has lasted.
    """
    links = [second.link() for second in seconds]
    connecting_seconds = sum(link.attempts > link.refused for link in links)
    return connecting_seconds > 1 and all(link.oldest_connection_ms < _KEPT_CONNECTION_MS for link in links)


def object_to_baseline(baseline: Baseline) -> Evidence | None:
    """Return why the first fault must wait, or None as soon as there is enough to compare the service with."""
    latest_seconds = baseline.seconds[-_HEALTH_SECONDS:]
    problem = answers.find_failing_baseline(latest_seconds)
    is_running = any(second.activity.processes or second.activity.ended for second in latest_seconds)
    if not (is_running or baseline.is_of_caller):  # A timer may start a caller.
        problem = Evidence(ServiceCause.NOT_RUNNING)
    if problem and baseline.observed_seconds >= _UNHEALTHY_BASELINE_SECONDS:
        return problem

    # Work that has just paused would not be expected after the fault. If the pause lasts, the work becomes irregular.
    running_kinds = work.running_kinds(baseline.seconds, baseline.work, baseline.seconds[-1].end_ms)
    has_paused = bool(baseline.work.faulted_kinds) and set(baseline.work.faulted_kinds).isdisjoint(running_kinds)
    is_short = baseline.observed_seconds < _needed_seconds(baseline)
    must_wait = problem or is_short or (has_paused and not baseline.is_of_watcher)
    return Evidence(ServiceCause.STILL_OBSERVING) if must_wait else None


def object_to_damage(baseline: Baseline, damage: Sequence[Defect]) -> Evidence | None:
    """Return why the first fault must wait for a service that an earlier task has left broken, or None."""
    for defect in damage:
        match defect:
            case StoppedWork() if not work.is_repaired(defect, baseline.seconds):
                subject = work.defect_label(defect)
            case FailingRoute(shrunken_class=int()) if not content.is_repaired(defect, baseline.seconds):
                subject = f"the content of {defect.route}"
            case FailingRoute(shrunken_class=None) if not answers.is_repaired(defect, baseline.seconds):
                subject = f"reliable responses for {defect.route}"
            case MissingProcesses() if baseline.seconds[-1].activity.lasting_processes < defect.usual_count:
                subject = "one of its processes"
            case _:
                continue
        may_be_pausing = baseline.observed_seconds < _SILENT_BASELINE_SECONDS
        return Evidence(ServiceCause.STILL_OBSERVING if may_be_pausing else ServiceCause.STILL_BROKEN, subject)
    return None


def _may_prove_flawless(baseline: Baseline) -> bool:
    """Return whether a longer baseline is likely to show that the busiest route usually has no errors."""
    routes = (route for route in baseline.routes.values() if route.is_frequent)
    busiest = max(routes, key=lambda route: route.total, default=None)
    if busiest is None or busiest.failed or busiest.good_streak >= answers.FLAWLESS_REQUESTS:
        return False
    remaining_seconds = _FLAWLESS_BASELINE_SECONDS - baseline.observed_seconds
    expected_requests = busiest.total * remaining_seconds / len(baseline.seconds)
    return busiest.good_streak + expected_requests >= answers.FLAWLESS_REQUESTS


def _needed_seconds(baseline: Baseline) -> int:
    """Return the length of a complete baseline. The less a service shows of its work, the longer that is."""
    if baseline.is_of_watcher:
        return _HEALTH_SECONDS  # It gets as long a baseline as the tested service needs.
    if baseline.work.connections and not (baseline.work.faulted_kinds or baseline.routes):
        return _SILENT_BASELINE_SECONDS
    # Without a dependency, no calls are counted, and the share of errors is all that a route shows.
    if not baseline.has_dependency and _may_prove_flawless(baseline):
        return _FLAWLESS_BASELINE_SECONDS
    calling_requests = sum(baseline.routes[route].with_calls for route in baseline.calling_routes)
    is_steady = calling_requests >= _BASELINE_REQUESTS or baseline.work.has_steady_work
    return _STEADY_BASELINE_SECONDS if is_steady else MAX_BASELINE_SECONDS
