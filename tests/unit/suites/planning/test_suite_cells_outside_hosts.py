"""Tests of the cells for dependencies without a peer, which are known by a host name or only by an address."""

from typing import Any

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.results.service_map import DependencyKind, ServiceLink
from raftchaos.suites.planning.comparison import find_untested
from raftchaos.suites.planning.suite_cells import cell_document, suite_cells
from tests.support.service_maps import NOW_MS, map_of_links, plan_of, seen_system, service_link
from tests.support.suite_specs import listing, suite_with

FIRST = "10.0.0.8:443"
SECOND = "10.0.0.9:443"


def outside(service: str, dependency: str, *addresses: str) -> ServiceLink:
    dialed = tuple(TcpAddress(address.partition(":")[0], 443) for address in addresses or [dependency])
    return service_link(service, dependency, dependency_kind=DependencyKind.EXTERNAL, addresses=dialed)


def targets(*links: ServiceLink | str, **spec: Any) -> dict[str, str]:
    """Return the dependency that the first fault of each cell hits, after checking that nothing is untested."""
    system = seen_system(map_of_links(*links))
    suite = suite_with(**spec)
    assert find_untested(suite, system, NOW_MS) == []
    cells = suite_cells(suite, system.services, {})
    return {cell.name: cell_document(cell)["spec"]["steps"][0]["parameters"]["dependency"] for cell in cells}


def bank_at(*addresses: str) -> dict[str, Any]:
    return {"shop": {"dependencies": list(addresses), "dnsNames": dict.fromkeys(addresses, "bank.example")}}


def test_an_address_with_a_given_name_is_planned_by_that_name() -> None:
    planned = targets(outside("shop", FIRST), outside("shop", SECOND), services=bank_at(FIRST, SECOND))
    events = ("slow", "short-outage", "down", "failover", "new-address")
    assert planned == {f"shop-bank-example-443-{event}": "bank.example:443" for event in events}
    assert targets(outside("shop", "bank.example:443", FIRST, SECOND), services=bank_at(FIRST, SECOND)) == planned
    assert targets(services=bank_at(FIRST)).items() < planned.items()


def test_init_of_one_service_plans_by_the_given_name_too() -> None:
    service_map = map_of_links(outside("shop", FIRST))
    plan = plan_of(service_map, "shop", dns_names={FIRST: "bank.example"}, optional=(FIRST,))
    assert [(each.name, each.is_optional) for each in plan.dependencies] == [("bank.example:443", True)]
    assert plan.covers_all_links


@pytest.mark.parametrize(
    "exclusion",
    [
        {"never": ["bank.example"]},
        {"never": ["Bank.Example."]},
        {"never": ["10.0.0.8"]},
        {"skip": [{"dependency": FIRST}]},
        {"skip": [{"dependency": "bank.example:443"}]},
    ],
)
def test_a_dependency_with_a_given_name_is_excluded_by_either(exclusion: dict[str, Any]) -> None:
    assert targets(outside("shop", FIRST), services=bank_at(FIRST), **exclusion) == {}


def test_a_service_that_dials_an_address_keeps_it_although_another_knows_its_name() -> None:
    links = (outside("shop", "bank.example:443", FIRST), outside("mail", FIRST))
    services = listing(f"shop {FIRST}", f"mail {FIRST}")
    planned = targets(*links, services=services)
    assert (planned["mail-10-0-0-8-443-failover"], planned["shop-bank-example-443-failover"]) == (
        FIRST,
        "bank.example:443",
    )
    assert targets(*links, services=services, never=["bank.example"]) == {}


def test_never_covers_the_other_names_of_its_addresses() -> None:
    """A packet fault cannot tell apart two hosts behind one gateway."""
    links = (
        outside("shop", "bank.example:443", FIRST),
        outside("shop", "rates.example:443", FIRST, SECOND),
        outside("mail", "rates.example:443", FIRST),
        outside("jobs", FIRST),
    )
    services = listing("shop rates.example:443", "mail rates.example:443", f"jobs {FIRST}")
    planned = targets(*links, services=services, never=["bank.example"])
    assert {name.partition("-")[0] for name in planned} == {"mail"}
