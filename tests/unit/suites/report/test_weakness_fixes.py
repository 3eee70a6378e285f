"""A weakness gets one fix, for its program and its protocol, and no step that has been taken already."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import Weakness
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    Harm,
    MatrixCell,
    RestartEffect,
)
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult, Suspect, WatcherFinding
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.suites.judging.judged_cell import Grounds, ObservedCause
from raftchaos.suites.report.cell_text import with_words
from tests.support.report.suite_runs import NOW_MS, failed, recovered, view_of

STUCK: dict[str, Any] = {"outcome": CellOutcome.NOT_RECOVERED, "finding": CellFinding.STUCK_UNDER_FAULT}
SETTINGS = ("resolver", "proxy_read_timeout", "pgbouncer.ini", "libpq", "grpc.keepalive_time_ms", "deadline", "JVM")
BROKEN = failed("a-b-down", 1, outcome=CellOutcome.NOT_RECOVERED, finding=CellFinding.STAYED_BROKEN, ended_ms=NOW_MS)


def weakness_of(cell: MatrixCell, finding: ServiceFinding, suspect: Suspect | None = None) -> Weakness:
    grounds = Grounds(
        status=TaskStatus.COMPLETED,
        verdict=Verdict.FAILED,
        explanation=Explanation.of(None, finding),
        cause=ObservedCause(finding, suspect, has_audit=False),
    )
    (weakness,) = view_of([with_words(cell, grounds)]).summary.weaknesses
    return weakness


@pytest.mark.parametrize(
    ("cell", "setting"),
    [
        (failed("nginx-api-new-address", 1, **STUCK), "resolver"),
        (failed("shop/nginx-api-down", 1, observed_harm=Harm.HUNG), "proxy_read_timeout"),
        (failed("nginx/exporter-api-down", 1, observed_harm=Harm.HUNG), None),
        (failed("front-api-new-address", 1, program="nginx", **STUCK), "resolver"),
        (failed("nginx_exporter-api-down", 1, program="exporter", observed_harm=Harm.HUNG), None),
        (failed("pool-db-failover", 1, protocol="postgresql", program="pgbouncer", **STUCK), "pgbouncer.ini"),
        (failed("haproxy-api-new-address", 1, **STUCK), None),
        (failed("pgbouncer-db-failover", 1, protocol="postgresql", **STUCK), "pgbouncer.ini"),
        (failed("api-db-failover", 1, protocol="postgresql", **STUCK), "libpq"),
        (failed("api-db-failover", 1, protocol="mysql", **STUCK), None),
        (failed("api-prices-failover", 1, protocol="grpc", **STUCK), "grpc.keepalive_time_ms"),
        (failed("api-prices-down", 1, protocol="grpc", observed_harm=Harm.HUNG), "deadline"),
        (failed("pgbouncer-db-failover", 1, protocol="postgresql", blamed_instead="api", **STUCK), None),
    ],
)
def test_a_fix_names_only_the_setting_for_what_was_seen(cell: MatrixCell, setting: str | None) -> None:
    (weakness,) = view_of([cell]).summary.weaknesses
    assert [name for name in SETTINGS if name in weakness.fix] == ([setting] if setting else [])


@pytest.mark.parametrize(
    ("cells", "step"),
    [
        ([BROKEN], "Restart a now."),
        ([BROKEN, recovered("a-b-slow", ended_ms=NOW_MS - 1)], "Restart a now."),
        ([BROKEN, recovered("a-b-slow", ended_ms=NOW_MS + 1)], None),
        ([replace(BROKEN, restart_effect=RestartEffect.CURED)], None),
        (
            [replace(BROKEN, experiment="first", restart_effect=RestartEffect.CURED, ended_ms=NOW_MS - 1), BROKEN],
            "Restart a now. Another test has left it broken.",
        ),
        ([replace(BROKEN, restart_effect=RestartEffect.STILL_HARMED)], "Check a and its callers now."),
    ],
)
def test_only_a_service_that_may_still_be_broken_is_to_be_restarted(cells: list[MatrixCell], step: str | None) -> None:
    (weakness,) = view_of(cells).summary.weaknesses
    assert weakness.urgent_step == step


def test_a_cell_of_an_earlier_release_keeps_the_advice_that_it_has_stored() -> None:
    (weakness,) = view_of([with_words(replace(BROKEN, advice="Handle the error."), None)]).summary.weaknesses
    assert weakness.fix == "Handle the error."


@pytest.mark.parametrize(
    ("suspect", "setting"),
    [
        (Suspect.ONE_REPLICA, "replicas: 2"),
        (Suspect.STOPS_FIRST, "maxSurge"),
        (Suspect.NO_READINESS_PROBE, "readinessProbe"),
        (Suspect.NO_PRE_STOP, "preStop"),
    ],
)
def test_replaced_pods_get_one_fix_and_the_rest_is_folded(suspect: Suspect, setting: str) -> None:
    finding = ServiceFinding("probe", ServiceResult.DEGRADED, ServiceCause.CHECKS_LOST)
    cell = replace(failed("a-b-slow", 1), position=CellPosition("a", None, FaultKind.ROLLOUT))
    weakness = weakness_of(cell, finding, suspect)
    steps = ("replicas: 2", "maxSurge", "readinessProbe", "preStop", "accept")
    assert [step for step in steps if step in weakness.fix] == [setting]
    assert "".join((weakness.fix, *weakness.other_causes)).count("preStop") == 1


@pytest.mark.parametrize(
    ("cause", "suspect", "fix", "alternative"),
    [
        (ServiceCause.ANSWERS_FAILED, None, "fallback", "test only that it recovers"),
        (ServiceCause.EXITED, Suspect.FAILED_START, "RestartSec=3", "retry at its start"),
        (ServiceCause.STILL_FAILING, Suspect.FAILED_START, "retry", "exit"),
        (ServiceCause.CRASHED, None, "uncaught error", "liveness check"),
        (ServiceCause.UNRELATED_ROUTE_SUFFERED, None, "bulkhead", "maxOutageSeconds"),
    ],
)
def test_an_alternative_is_folded_away(
    cause: ServiceCause, suspect: Suspect | None, fix: str, alternative: str
) -> None:
    finding = ServiceFinding("probe", ServiceResult.DEGRADED, cause, is_failure=True)
    weakness = weakness_of(failed("a-b-down", 1), finding, suspect)
    assert fix in weakness.fix
    assert alternative not in weakness.fix
    assert alternative in "".join(weakness.other_causes)


@pytest.mark.parametrize(
    ("fields", "place"),
    [({}, "the callers of a"), ({"observed_harm": Harm.HUNG}, "the callers of a"), (STUCK, "a")],
)
def test_the_callers_have_to_avoid_an_instance_that_is_cut_off(fields: dict[str, Any], place: str) -> None:
    cell = replace(failed("a-b-down", 1, **fields), position=CellPosition("a", None, FaultKind.DOWN))
    (failure,) = view_of([cell]).summary.failures
    assert failure.fix.startswith(f"Fix in {place}: ")


@pytest.mark.parametrize(
    ("cause", "harm", "place"),
    [(ServiceCause.CRASHED, Harm.CRASHED, "front"), (ServiceCause.REQUESTS_HUNG, Harm.HUNG, "a")],
)
def test_a_caller_needs_the_fix_for_its_crash_but_not_for_a_hang_that_it_passes_on(
    cause: ServiceCause, harm: Harm, place: str
) -> None:
    finding = WatcherFinding("probe", ServiceResult.DEGRADED, cause, service="front")
    weakness = weakness_of(failed("a-b-down", 1, observed_harm=harm), finding)
    assert weakness.fix_place == place
    assert "concerns" not in weakness.fix


@pytest.mark.parametrize(("link", "named"), [("front-a-slow", "for a "), ("front-other-slow", "for a dependency ")])
def test_the_fix_for_a_caller_names_the_tested_service_only_if_it_calls_that_itself(link: str, named: str) -> None:
    (weakness,) = view_of([replace(BROKEN, blamed_instead="front"), recovered(link)]).summary.weaknesses
    assert f"{named}discard" in weakness.fix
