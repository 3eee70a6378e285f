"""Tests that the proxies and the drain of a host outlast its node, unless a user removes that."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results
from raftchaos.cluster.state.autopilot import ChangeReason
from raftchaos.cluster.state.host_settings import HostSettings, ProxyDefinition
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply import host_settings
from raftchaos.common import limits
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.state_machine_driver import StateMachineDriver

WEB = ProxyDefinition("web", "127.0.0.1:0", "127.0.0.1:9101", "127.0.0.1:9001")


@pytest.fixture
def driver() -> StateMachineDriver:
    """A cluster whose node n2 is drained and has a proxy."""
    driver = StateMachineDriver(3)
    driver.must(c.SaveProxies("n2", 1, (WEB,)))
    driver.must(c.DrainNode("n2", True))
    return driver


def lose(driver: StateMachineDriver, name: str, *, keeps_drain: bool = True) -> None:
    directory = driver.state.nodes[name].data_directory_id
    driver.fail(name)
    driver.must(c.RemoveFailedNode(driver.term, name, directory, ChangeReason.NAME_TAKEN, keeps_drain))


def test_a_host_that_has_lost_its_directory_gets_both_back(driver: StateMachineDriver) -> None:
    lose(driver, "n2")
    driver.must(c.AdmitNode("n2", "new", "", ""))
    assert driver.state.nodes["n2"].drained
    assert driver.state.host_settings == {"n2": HostSettings("n2", "dir-n2", (WEB,))}
    driver.must(replace(driver.registration("n2"), directory="new"))
    assert driver.state.nodes["n2"].drained


def test_a_drain_that_has_been_lifted_does_not_return(driver: StateMachineDriver) -> None:
    lose(driver, "n2")
    driver.must(c.AdmitNode("n2", "new", "", ""))
    driver.must(c.DrainNode("n2", False))
    driver.must(replace(driver.registration("n2"), directory="new"))
    assert not driver.state.nodes["n2"].drained


def test_a_removal_in_the_log_of_an_earlier_release_has_its_former_effect(driver: StateMachineDriver) -> None:
    lose(driver, "n2", keeps_drain=False)
    driver.must(c.AdmitNode("n2", "new", "", ""))
    assert not driver.state.nodes["n2"].drained


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_user_discards_the_settings_with_the_node(driver: StateMachineDriver, is_lost: bool) -> None:
    if is_lost:
        lose(driver, "n2")
    driver.must(c.RemoveNode("n2"))
    assert driver.state.host_settings == {}


def test_a_restore_keeps_the_settings_of_present_and_absent_hosts(driver: StateMachineDriver) -> None:
    driver.must(c.DrainNode("n3", True))
    lose(driver, "n3")
    restored = prepare_restored_state(driver.machine.snapshot(), driver.now_ms)
    expected = (HostSettings("n2", "dir-n2", (WEB,), drained=True), HostSettings("n3", drained=True))
    assert restored.host_settings == expected
    assert set(snapshot.unpack(restored.state).state.host_settings.values()) == set(expected)


def test_a_restore_names_the_proxies_that_an_earlier_release_has_not_saved() -> None:
    driver = StateMachineDriver(1)
    for name, version in (("old", "0.5.0"), ("new", "0.6.0")):
        driver.must(c.RegisterNode(name, 1, f"dir-{name}", "", "", proxies=["web"], version=version))
    undefined_proxies = prepare_restored_state(driver.machine.snapshot(), driver.now_ms).undefined_proxies
    assert undefined_proxies["old"] == ["web"]
    assert "new" not in undefined_proxies


def test_the_oldest_absent_host_is_forgotten(driver: StateMachineDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_settings, "MAX_ABSENT_HOSTS", 1)
    for name in ("n1", "n3"):
        driver.must(c.SaveProxies(name, 1, (WEB,)))
    lose(driver, "n3")
    lose(driver, "n2")
    assert set(driver.state.host_settings) == {"n1", "n2"}


def test_invalid_late_or_oversized_definitions_change_nothing(
    driver: StateMachineDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = driver.state.host_settings
    assert driver.do(c.SaveProxies("n2", 2, ()))["code"] == results.NOT_FOUND
    assert driver.do(c.SaveProxies("n2", 1, (replace(WEB, name="/"),)))["code"] == results.USAGE
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", admission.used_bytes(driver.state))
    assert driver.do(c.SaveProxies("n2", 1, (WEB, replace(WEB, name="api"))))["code"] == results.REFUSED
    assert driver.state.host_settings == before
    driver.must(c.SaveProxies("n2", 1, ()))
    assert driver.state.host_settings == {}
