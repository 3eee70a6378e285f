"""Tests of the comparison of a suite with the running system."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.inventory import DiscoveryGap, DiscoveryGapKind, ServiceKind
from raftchaos.faults.results.service_map import ServiceLink, WatchedNode
from raftchaos.suites.planning.comparison import Omission, find_additions, find_gone, find_omission, find_untested
from raftchaos.suites.planning.discovery_memory import DAY_MS, SeenSystem
from tests.support.service_maps import NOW_MS, map_of_links, seen_service, seen_system, service_link
from tests.support.suite_specs import handwritten, listing, suite_with

CELLS = [CellDefinition("shop", "db", fault) for fault in ("slow", "down")]
SHOP = listing("shop db")
EXPERIMENTS = [handwritten("mine", "shop db")]
GROWN = ("shop db", "shop payments", "mail db")


def untested(suite: ResolvedSuite, *links: ServiceLink | str) -> list[SystemPart]:
    return find_untested(suite, seen_system(map_of_links(*links)), NOW_MS)


@pytest.mark.parametrize("spec", [{"services": SHOP}, {"experiments": EXPERIMENTS, "known": []}])
def test_new_services_and_links_are_untested(spec: dict[str, Any]) -> None:
    assert untested(suite_with(**spec), *GROWN) == [SystemPart("mail"), SystemPart("shop", "payments")]


def test_a_suite_of_some_experiments_is_compared_only_with_their_services() -> None:
    assert untested(suite_with(experiments=EXPERIMENTS), *GROWN) == [SystemPart("shop", "payments")]


@pytest.mark.parametrize(
    "spec",
    [
        {"services": SHOP, "never": ["bank", "pay/Ledger"]},
        {"services": SHOP, "skip": [{"dependency": "bank"}, {"service": "pay/Ledger"}]},
        {"experiments": EXPERIMENTS, "known": [{"service": "shop", "dependency": "bank"}, {"service": "pay-ledger"}]},
    ],
)
def test_what_init_would_not_add_is_not_untested(spec: dict[str, Any]) -> None:
    behind_proxy = service_link("shop", "cache", proxy="cache")
    assert untested(suite_with(**spec), "shop db", "shop bank", "pay/Ledger db", "sshd db", behind_proxy) == []


def test_skipping_one_event_does_not_settle_a_link() -> None:
    suite = suite_with(services=SHOP, skip=[{"dependency": "bank", "event": "slow"}])
    assert untested(suite, "shop db", "shop bank") == [SystemPart("shop", "bank")]


def test_what_was_last_seen_long_ago_is_not_missed() -> None:
    system = seen_system(map_of_links(*GROWN))
    assert find_untested(suite_with(services=SHOP), system, NOW_MS + 36 * DAY_MS) == []


@pytest.mark.parametrize(
    "other", [{"services": listing("mail db", "shop payments")}, {"services": {}, "never": "mail"}]
)
def test_a_service_of_another_suite_is_not_missed_but_a_link_of_an_own_one_is(other: dict[str, Any]) -> None:
    suite = suite_with(services=SHOP)
    system = seen_system(map_of_links(*GROWN))
    assert find_untested(suite, system, NOW_MS, [suite_with("other", **other)]) == [SystemPart("shop", "payments")]
    assert SystemPart("mail") in find_untested(suite, system, NOW_MS, [suite_with(**other)])


def test_a_kubernetes_user_cannot_hide_an_untested_service_of_another_namespace() -> None:
    system = seen_system(map_of_links("shop/web shop/db", "shop/cart shop/db", "bank/api bank/db"))
    tenant = suite_with("tenant", services=listing("shop/web shop/db"), never=["shop/cart", "bank/api"])
    tenant = replace(tenant, plan=replace(tenant.plan, namespace="shop"), impersonation=Impersonation("bob"))
    assert find_untested(suite_with(services={}), system, NOW_MS, [tenant]) == [SystemPart("bank/api")]


def test_additions_keep_the_name_that_the_suite_uses_and_spare_what_it_excludes() -> None:
    service_map = map_of_links(*GROWN, "mail bank")
    services = tuple(replace(each, aliases=(f"{each.name}.service",)) for each in service_map.services)
    system = seen_system(replace(service_map, services=services))
    suite = suite_with(services=listing("shop.service db.service"), never=["bank.service"])
    assert find_additions(suite, system, NOW_MS) == {"mail": ["db"], "shop.service": ["payments"]}


@pytest.mark.parametrize(
    ("name", "kind", "nodes", "omission"),
    [
        ("shop", ServiceKind.UNIT, "ab", None),
        ("docker-registry", ServiceKind.UNIT, "ab", None),
        ("shop/web", ServiceKind.WORKLOAD, "aa", None),
        ("shop", ServiceKind.UNIT, "a", Omission.NOTHING_TO_TEST),
        ("systemd-resolved", ServiceKind.UNIT, "ab", Omission.SYSTEM_PROGRAM),
        ("sshd", ServiceKind.PROGRAM, "ab", Omission.SYSTEM_PROGRAM),
        ("kube-system/coredns", ServiceKind.WORKLOAD, "ab", Omission.SYSTEM_PROGRAM),
        ("raftchaos", ServiceKind.PROGRAM, "ab", Omission.OWN),
        ("raftchaos/operator", ServiceKind.WORKLOAD, "ab", Omission.OWN),
    ],
)
def test_only_the_users_services_are_expected(
    name: str, kind: ServiceKind, nodes: str, omission: Omission | None
) -> None:
    assert find_omission(seen_service(name, nodes, kind=kind), SeenSystem({}), NOW_MS) is omission


def test_what_runs_nowhere_is_gone() -> None:
    assert find_gone(map_of_links("sshd db"), CELLS) == [SystemPart("shop")]
    assert find_gone(map_of_links("sshd shop"), CELLS) == [SystemPart("shop", "db")]


def test_a_silent_link_is_not_gone() -> None:
    cells = [*CELLS, CellDefinition("shop", "10.0.0.9:443", "slow")]
    assert find_gone(map_of_links("sshd shop", "sshd db"), cells) == []


@pytest.mark.parametrize(
    "fields",
    [
        {"other_names": ("shop",)},
        {"missing_nodes": (MissingNode("b", "silent"),)},
        {"nodes": (WatchedNode(name="b", gaps=(DiscoveryGap(DiscoveryGapKind.HIDDEN_USERS),)),)},
    ],
)
def test_a_service_that_may_still_run_is_not_gone(fields: dict[str, Any]) -> None:
    assert find_gone(replace(map_of_links("sshd db"), **fields), CELLS) == []
