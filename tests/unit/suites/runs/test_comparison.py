"""Tests of what the suite runner learns from the running system."""

from msgspec.structs import replace

from raftchaos.cluster.state.suite_runs import MAX_COMPARISON_BYTES, Comparison
from raftchaos.common.errors import Busy
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.records.record import pack
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.leader.suite_runner import watch_when_free
from raftchaos.suites.planning.discovery_memory import memory_commands
from raftchaos.suites.runs.comparison import compare_with_system, needs_service_map
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.core.suite_cluster import suite_of
from tests.support.service_maps import map_of_links
from tests.support.virtual_time import run_virtually


def selecting(service: str) -> ResolvedOrchestration:
    faults = (ResolvedFault("packet_delay", {"service": service, "dependency": "db"}),)
    return orchestration("parallel", step("one", faults=faults), cell=CellDefinition(service, "db", "slow"))


def compare(suite: ResolvedSuite, service_map: ServiceMap) -> Comparison | None:
    """Return the comparison in a cluster whose only live node is n1."""
    driver = StateMachineDriver(1)
    for command in memory_commands({}, service_map, driver.now_ms):
        driver.must(command)
    return compare_with_system(driver.state, service_map, suite, driver.now_ms)


def test_the_comparison_waits_for_a_busy_node() -> None:
    answers = [Busy("watching"), map_of_links("mail db")]
    maps = []

    async def read_map(seconds: int) -> ServiceMap:
        answer = answers.pop(0)
        if isinstance(answer, Busy):
            raise answer
        return answer

    async def main() -> None:
        maps.append(await watch_when_free(read_map))

    run_virtually(main)
    comparison = compare(suite_of(selecting("shop"), known=()), maps[0])
    assert comparison == Comparison((SystemPart("mail"),), 1, (SystemPart("shop"),))


def test_a_live_node_that_does_not_answer_may_run_something_untested() -> None:
    suite = suite_of(selecting("shop"), known=())
    partial_map = replace(map_of_links("shop db"), missing_nodes=(MissingNode("n1", "it is busy"),))
    assert compare(suite, partial_map) is None
    assert compare(suite, replace(partial_map, missing_nodes=(MissingNode("dead", "it is down"),))) == Comparison()


def test_a_cell_whose_service_is_only_a_label_is_never_gone() -> None:
    assert not needs_service_map(suite_of("shop-db-slow"))
    assert compare(suite_of("shop-db-slow", known=()), map_of_links("sshd db")) == Comparison()


def test_a_long_list_is_cut_but_counted() -> None:
    service_map = map_of_links("shop db", *(f"{'s' * 200}{number} db" for number in range(200)))
    comparison = compare(suite_of(selecting("shop"), known=()), service_map)
    assert comparison is not None
    assert 0 < len(comparison.untested) < comparison.untested_count == 200
    assert len(pack(comparison)) <= MAX_COMPARISON_BYTES


def test_the_suite_of_a_kubernetes_user_names_nothing_in_other_namespaces() -> None:
    experiment = replace(selecting("shop/web"), impersonation=Impersonation("alice"))
    comparison = compare(suite_of(experiment, known=()), map_of_links("shop/web db", "shop/cart db", "bank/ledger db"))
    assert comparison == Comparison((SystemPart("shop/cart"),), 1)
