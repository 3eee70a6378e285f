"""Tests of what a restart of systemd units takes down. tests/system/systemd compares these rules with systemd."""

import shlex
from typing import Any

import pytest

from raftchaos.common.errors import Refused
from raftchaos.faults.machine.unit_graph import Relation, Unit, UnitGraph
from raftchaos.faults.process.unit_restart import UnitRestart, plan_in_graph


def unit(name: str, relation: Relation = Relation.REQUIRED_BY, *others: str, **fields: Any) -> Unit:
    return Unit(name=name, related={relation: others}, **fields)


def restart_of(first: Unit, *others: Unit, listed: tuple[str, ...] = (), is_recent: bool = True) -> UnitRestart:
    graph = UnitGraph({each.name: each for each in (first, *others)}, restart_propagates_stop=is_recent)
    return plan_in_graph(graph, [first.name], listed)


def test_the_output_of_systemctl_is_parsed_with_its_quotes() -> None:
    parsed = Unit.parse('Type=simple\nId=db.service\nRequiredBy=app.target "a\\\\x2db.service"\nActiveState=failed\n')
    assert (parsed.name, parsed.has_failed) == ("db.service", True)
    assert parsed.related[Relation.REQUIRED_BY] == ("app.target", "a\\x2db.service")


@pytest.mark.parametrize(
    ("properties", "has_failed"),
    [
        ("ActiveState=activating\nSubState=auto-restart", True),
        ("ActiveState=activating\nSubState=start", False),
        ("ActiveState=inactive", False),
        ("ActiveState=failed\nType=oneshot", False),
    ],
)
def test_only_a_unit_that_should_be_running_has_failed(properties: str, has_failed: bool) -> None:
    assert Unit.parse(properties).has_failed is has_failed


@pytest.mark.parametrize(
    ("relation", "setting"),
    [
        (Relation.REQUIRED_BY, "Requires"),
        (Relation.REQUISITE_OF, "Requisite"),
        (Relation.BOUND_BY, "BindsTo"),
        (Relation.CONSISTS_OF, "PartOf"),
    ],
)
def test_a_restart_takes_down_only_the_listed_services(relation: Relation, setting: str) -> None:
    restart = restart_of(unit("db.service", relation, "shop@80.service"), unit("shop@80.service"))
    restart.check(["shop"], ())
    with pytest.raises(Refused, match=f"take down shop, because shop@80.service has {setting}=db.service"):
        restart.check(["billing"], ())


def test_a_restart_spreads_through_targets_and_cycles_but_ends_at_a_stopped_unit() -> None:
    restart = restart_of(
        unit("db.service", Relation.REQUIRED_BY, "app.target", "stopped.service"),
        unit("app.target", Relation.CONSISTS_OF, "shop.service"),
        unit("shop.service", Relation.CONSISTS_OF, "db.service", "app.target", "shop.socket"),
        unit("shop.socket"),
        unit("stopped.service", Relation.CONSISTS_OF, "spared.service", active_state="inactive"),
        unit("spared.service"),
    )
    assert restart.other_services.keys() == {"shop"}


def test_a_copy_of_the_service_is_no_other_service() -> None:
    first = unit("shop@1.service", Relation.CONSISTS_OF, "shop@2.service", "shop@admin.service")
    assert restart_of(first, unit("shop@2.service"), unit("shop@admin.service")).other_services.keys() == {"shop@admin"}


@pytest.mark.parametrize("relation", [Relation.PROPAGATES_STOP_TO, Relation.CONFLICTS, Relation.CONFLICTED_BY])
def test_a_restart_that_would_leave_a_service_stopped_is_refused(relation: Relation) -> None:
    restart = restart_of(
        unit("db.service", relation, "other.service"),
        unit("other.service", Relation.REQUIRED_BY, "shop.service"),
        unit("shop.service"),
    )
    assert restart.other_services.keys() == {"other", "shop"}
    with pytest.raises(Refused, match=r"would stop other\.service and not start it again"):
        restart.command(may_start=False)


def test_a_propagated_stop_is_a_restart_of_a_wanted_unit_and_is_ignored_by_an_old_systemd() -> None:
    units = [unit("db.service", Relation.PROPAGATES_STOP_TO, "log.service", pulls_in=("log.service",))]
    units.append(unit("log.service"))
    assert [follower.starts_again for follower in restart_of(*units).followers] == [True]
    assert restart_of(*units, is_recent=False).followers == []


def test_the_start_limits_of_all_restarted_units_are_reset_first() -> None:
    restart = restart_of(unit("a\\x2db.service", Relation.BOUND_BY, "shop.service"), unit("shop.service"))
    *_, script = restart.command(may_start=False)
    assert list(map(shlex.split, script.split(";"))) == [
        ["systemctl", "reset-failed", "--", "a\\x2db.service", "shop.service"],
        ["exec", "systemctl", "try-restart", "--", "a\\x2db.service"],
    ]


def test_a_failed_transient_unit_is_not_reset_since_it_would_vanish() -> None:
    restart = restart_of(unit("job.service", active_state="failed", is_transient=True))
    assert restart.command(may_start=True) == ["systemctl", "restart", "--", "job.service"]


@pytest.mark.parametrize(("state", "started"), [("failed", ["worker.service"]), ("active", [])])
def test_only_listed_services_that_went_down_with_a_failed_unit_are_started(state: str, started: list[str]) -> None:
    restart = restart_of(
        unit("shop.service", Relation.BOUND_BY, "worker.service", "other.service", active_state=state),
        unit("worker.service", active_state="inactive"),
        unit("other.service", active_state="inactive"),
        listed=("worker",),
    )
    assert [each.name for each in restart.units] == ["shop.service", *started]
