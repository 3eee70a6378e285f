"""Tests of the checks, applications and audits that the cells of a suite get."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.seen_services import SeenLink, SeenService
from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.experiments.suites import SavedSuite
from raftchaos.experiments.validation.suite_plan import suite_document, without_credentials
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.suites.planning.plan_check import check_settings
from raftchaos.suites.planning.suite_cells import cell_document, resolve_cell, suite_cells
from tests.support.service_maps import APPLICATION, seen_service
from tests.support.suite_specs import handwritten, listing, suite_with

PAGE = {"url": "https://ci.example/builders", "caFile": "/etc/ca.pem", "headers": {"Accept": "application/json"}}
BUILDS = {
    "url": "https://ci.example/force",
    "method": "POST",
    "body": {"params": {"reason": "{record}"}},
    "caFile": "/etc/ca.pem",
    "read": "/builds?reason={record}",
    "jobsPerSecond": 0.5,
    "node": "a",
}
AUDIT = {"url": "http://shop.example/{record}", "read": "/done"}
LINKS = ("front shop", "shop pool", "pool db", "mail db")


def cells_of(settings: dict[str, Any] | None = None, **spec: Any) -> dict[str, ResolvedOrchestration]:
    """Return the cells of `LINKS` by name. The front runs on the node a, and the other services on b."""
    seen: dict[str, SeenService] = {"db": seen_service("db", "b")}
    for service, dependency in map(str.split, LINKS):
        node = "a" if service == "front" else "b"
        seen[service] = seen_service(service, node, links=(SeenLink(dependency, node, 0),))
    services = {name: fields | (settings or {}).get(name, {}) for name, fields in listing(*LINKS).items()}
    suite = suite_with(services=services, allow=["restartDependency"], **spec)
    check_settings(suite, "suite.yaml")
    return {cell.name: resolve_cell(suite, cell) for cell in suite_cells(suite, seen, {})}


def requests_of(cell: ResolvedOrchestration) -> dict[str, ResolvedProbe]:
    return {probe.name: probe for probe in cell.steady_state if probe.sends_requests}


def test_all_cells_get_the_same_url_and_the_same_audit() -> None:
    cells = cells_of({"shop": {"optional": "pool"}}, checks=[PAGE, BUILDS])
    first = cells["pool-db-restart"]
    probe = requests_of(first)["check 1 of ci.example"]
    assert PAGE.items() <= probe.parameters.items()
    assert (probe.parameters["keepAlive"], probe.parameters["alternate"]) == (True, True)
    (load,) = first.load
    assert (load.parameters.requests_per_second, load.parameters.ca_file) == (0.5, "/etc/ca.pem")
    assert load.parameters.audit is not None
    assert load.parameters.audit.read == "https://ci.example/builds?reason={record}"
    assert load.source_nodes == TargetRule(("a",))
    for cell in cells.values():
        assert replace(requests_of(cell)[probe.name], during=probe.during) == probe
        assert cell.load == first.load


def test_an_audit_may_say_that_its_jobs_are_slow() -> None:
    slow = {"settleSeconds": 90}
    loads = cells_of({"shop": {"audit": AUDIT | slow}}, checks=[BUILDS | slow])["shop-pool-slow"].load
    assert [load.parameters.audit and load.parameters.audit.settle_seconds for load in loads] == [90, 90]


def test_a_check_may_open_a_connection_for_each_request() -> None:
    (probe,) = requests_of(cells_of(checks=[PAGE | {"keepAlive": False}])["pool-db-slow"]).values()
    assert not probe.parameters["keepAlive"]


def test_a_check_may_be_a_grpc_call() -> None:
    call = {"type": "grpc", "url": "http://shop.example:50051/shop.Cart/Get", "message": "CgE3"}
    probes = requests_of(cells_of(checks=[call | {"expect": {"status": "NOT_FOUND"}}])["pool-db-down"]).values()
    assert [(probe.type, probe.parameters["message"], probe.parameters["keepAlive"]) for probe in probes] == [
        ("grpc", "CgE3", True)
    ] * 2


def test_the_long_outage_lets_no_check_hang() -> None:
    outage = cells_of(checks=[PAGE | {"expect": {"maxLatencyMs": 200}}, {"url": "http://b.example/"}])["pool-db-down"]
    guarded = [each.subject for each in outage.assertions if each.kind is AssertionKind.MIN_SUCCESS_RATE]
    assert guarded == ["no hang: check 1 of ci.example", "no hang: check 2 of b.example"]
    expect = requests_of(outage)[guarded[0]].expect
    assert (expect["allowErrors"], expect.get("maxLatencyMs")) == (True, None)


def test_the_requests_of_a_service_reach_the_cells_of_all_that_it_calls() -> None:
    cells = cells_of({"front": {"application": APPLICATION}, "shop": {"application": APPLICATION, "audit": AUDIT}})
    assert list(requests_of(cells["front-shop-slow"])) == ["front: cart"]
    assert requests_of(cells["mail-db-slow"]) == {}
    assert requests_of(cells["pool-db-slow"]) == requests_of(cells["shop-pool-slow"])
    assert requests_of(cells["pool-db-slow"])["front: cart"] == requests_of(cells["front-shop-slow"])["front: cart"]
    assert [load.name for load in cells["pool-db-slow"].load] == ["shop: audited jobs"]
    assert cells["pool-db-slow"].load == cells["shop-pool-slow"].load
    assert "no hang: front: cart" in requests_of(cells["pool-db-down"])


def test_a_callers_loopback_address_is_requested_on_its_own_node() -> None:
    local = {
        "application": APPLICATION | {"baseUrl": "http://127.0.0.1"},
        "audit": AUDIT | {"url": "http://[::1]/{record}"},
    }
    cell = cells_of({"front": local})["pool-db-restart"]
    assert requests_of(cell)["cart"].source_nodes == cell.load[0].source_nodes == TargetRule(("a",))


def test_the_requests_of_callers_leave_room_for_the_watchers() -> None:
    pages = APPLICATION | {"requests": [{"name": f"page-{number}", "path": f"/{number}"} for number in range(12)]}
    cells = cells_of({"front": {"application": pages}, "shop": {"application": pages}}, checks=[PAGE])
    assert len(requests_of(cells["pool-db-down"])) == limits.MAX_PROBES - 12
    assert list(requests_of(cells["pool-db-slow"]))[1] == "shop: page-0"


@pytest.mark.parametrize(
    "check",
    [
        PAGE | {"headers": {"Authorization": "Bearer hunter2"}},
        PAGE | {"url": "https://ci.example/{record}"},
        PAGE | {"jobsPerSecond": 1},
        PAGE | {"settleSeconds": 90},
        PAGE | {"verify": False},
        PAGE | {"expect": {"maxLatencyMs": "soon"}},
        PAGE | {"message": "CgE3"},
        PAGE | {"type": "grpc"},
        BUILDS | {"type": "grpc"},
        BUILDS | {"body": "no name"},
        BUILDS | {"read": "ftp://ci.example"},
    ],
)
def test_a_check_that_makes_no_valid_cell_is_refused_at_its_place(check: dict[str, Any]) -> None:
    with pytest.raises(InvalidDocument, match=r"spec\.checks\[1\]") as caught:
        cells_of(checks=[PAGE, check])
    assert "hunter2" not in str(caught.value)


def test_a_handwritten_experiment_gets_the_checks_before_and_after_its_faults() -> None:
    experiments = [handwritten("own", "shop db", None), handwritten("outage", "shop db", "down")]
    suite = suite_with(experiments=experiments, checks=[PAGE, BUILDS])
    own, outage = (resolve_cell(suite, cell) for cell in suite_cells(suite, {}, {}))
    planned = cells_of(checks=[PAGE, BUILDS])["pool-db-down"]
    assert own.load == outage.load == planned.load
    assert [assertion.kind for assertion in own.assertions] == [AssertionKind.AUDIT]
    assert set(outage.assertions) == set(planned.assertions)
    expected = [replace(probe, is_recovery_check=True) for probe in requests_of(planned).values()]
    assert list(requests_of(outage).values()) == expected
    assert list(requests_of(own).values()) == expected[:1]


def test_a_copy_of_a_planned_cell_gets_no_check_twice() -> None:
    planned = suite_with(services=listing("shop db"), checks=[PAGE, BUILDS])
    copies = [cell_document(cell) for cell in suite_cells(planned, {}, {})]
    suite = suite_with(experiments=copies, checks=[PAGE, BUILDS])
    for cell, copy in zip(suite_cells(suite, {}, {}), suite.experiments, strict=True):
        assert resolve_cell(suite, cell) == copy


def test_a_saved_suite_has_its_checks_whole_and_hides_their_secrets_from_viewers() -> None:
    suite = suite_with(services=listing("shop db"), checks=[PAGE, BUILDS])
    assert suite_document(SavedSuite(suite))["spec"]["checks"] == [PAGE, BUILDS]
    assert "reason" in repr(suite.plan)
    assert "params" not in repr(without_credentials(suite).plan)
