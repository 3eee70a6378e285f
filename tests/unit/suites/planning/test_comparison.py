"""Tests of the comparison of a suite with the running system."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common.schema.api_body import MissingNode
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.results.inventory import DiscoveryGap, DiscoveryGapKind
from raftchaos.faults.results.service_map import WatchedNode
from raftchaos.suites.planning.comparison import compare_suite
from tests.support.service_maps import map_of_links, service_link

CELLS = [CellPosition("shop", "db", fault) for fault in (FaultKind.SLOW, FaultKind.DOWN)]
KNOWN = [SystemPart("shop"), SystemPart("shop", "db")]


def test_new_services_and_links_are_untested() -> None:
    service_map = map_of_links("shop db", "shop payments", "mail db")
    assert compare_suite(service_map, KNOWN, CELLS) == ((SystemPart("mail"), SystemPart("shop", "payments")), ())


def test_without_known_parts_only_the_tested_services_are_compared() -> None:
    service_map = map_of_links("shop db", "shop payments", "mail db")
    assert compare_suite(service_map, None, CELLS).untested == (SystemPart("shop", "payments"),)


def test_what_init_would_not_add_is_not_untested() -> None:
    behind_proxy = service_link("shop", "cache", proxy="cache")
    service_map = map_of_links("shop db", "shop deleted", "pay/Ledger db", "sshd db", behind_proxy)
    known = [*KNOWN, SystemPart("shop", "deleted"), SystemPart("pay-ledger")]
    assert compare_suite(service_map, known, CELLS) == ((), ())


def test_what_runs_nowhere_is_gone() -> None:
    assert compare_suite(map_of_links("sshd db"), KNOWN, CELLS).gone == (SystemPart("shop"),)
    assert compare_suite(map_of_links("sshd shop"), KNOWN, CELLS).gone == (SystemPart("shop", "db"),)


def test_a_silent_link_is_not_gone() -> None:
    cells = [*CELLS, CellPosition("shop", "10.0.0.9:443", FaultKind.SLOW)]
    assert compare_suite(map_of_links("sshd shop", "sshd db"), KNOWN, cells).gone == ()


@pytest.mark.parametrize(
    "fields",
    [
        {"other_names": ("shop",)},
        {"missing_nodes": (MissingNode("b", "silent"),)},
        {"nodes": (WatchedNode(name="b", gaps=(DiscoveryGap(DiscoveryGapKind.HIDDEN_USERS),)),)},
    ],
)
def test_a_service_that_may_still_run_is_not_gone(fields: dict[str, Any]) -> None:
    assert compare_suite(replace(map_of_links("sshd db"), **fields), KNOWN, CELLS).gone == ()
