"""A node finds out what its host can do by trying it, and does not take a failed trial for a missing feature."""

import json
import sys

import pytest

from raftchaos.common.errors import Refused
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.requirements.capabilities import Finding
from tests.support.requirements import find_program

pytestmark = pytest.mark.root

TRIED_WITH_NFT = ("nftables", "socketMatch", "redirectRules", "transparentProxy", "packetLog", "addressRules")
TRIED_OTHERWISE = ("ownedTables", "socketDestroy", "trafficControl", "packetDelay")
EXAMINE = """
import json, sys
from raftchaos.faults.requirements import capabilities
print(json.dumps({name: capabilities.examine(name) for name in sys.argv[1:]}))
"""


@pytest.fixture(autouse=True)
def _forget_findings(monkeypatch):
    monkeypatch.setattr(capabilities, "_findings", {})


@pytest.fixture
def replace_nft(tmp_path, monkeypatch):
    """A function that makes a shell command take the place of `nft -f`."""

    def replace(command):
        script = tmp_path / "nft"
        script.write_text(f'#!/bin/sh\nif [ "$1" = -f ]; then {command}; fi\nexec {find_program("nft")} "$@"\n')
        script.chmod(0o755)
        monkeypatch.setattr(netns, "find_tool", lambda name: str(script))

    return replace


def examine_on(hosts, *launcher):
    output = hosts.run(*launcher, sys.executable, "-c", EXAMINE, *TRIED_WITH_NFT, *TRIED_OTHERWISE)
    return {name: Finding(*finding) for name, finding in json.loads(output).items()}


def test_all_trials_succeed_and_leave_nothing_behind(hosts):
    before = hosts.look()
    assert set(examine_on(hosts).values()) == {Finding()}
    assert hosts.look() == before


def test_without_the_right_to_make_a_namespace_rules_are_checked_and_nothing_is_refused(hosts):
    before = hosts.look()
    findings = examine_on(hosts, str(find_program("setpriv")), "--bounding-set=-sys_admin")
    assert {findings[name] for name in TRIED_WITH_NFT} == {Finding()}
    assert all(findings[name].obstacle and not findings[name].problem for name in TRIED_OTHERWISE)
    assert hosts.look() == before


@pytest.mark.parametrize(
    "failure",
    ["exec sleep 5", "kill -KILL $$", "echo 'Error: Could not process rule: Cannot allocate memory' >&2; exit 1"],
)
def test_a_busy_machine_lacks_no_feature(replace_nft, failure):
    replace_nft(failure)
    assert capabilities.examine("transparentProxy").obstacle
    capabilities.require(["transparentProxy"], "do it")


def test_a_slow_first_attempt_is_repeated(replace_nft, tmp_path):
    replace_nft(f"mkdir {tmp_path}/was-slow 2>&- && exec sleep 5")
    assert capabilities.examine("transparentProxy") == Finding()


@pytest.mark.parametrize(
    ("edit", "cause"),
    [
        ("s/tproxy/unknown/", r"nftables v[\d.]+ refuses the rules: syntax error"),
        ("s/prerouting/output/", "the kernel refuses the rules: Operation not supported"),
    ],
)
def test_a_refusal_names_the_program_or_the_kernel(replace_nft, edit, cause):
    replace_nft(f'sed {edit} | {find_program("nft")} "$@"; exit')
    with pytest.raises(Refused, match=f"this node cannot do it: {cause}") as refused:
        capabilities.require(["transparentProxy"], "do it")
    assert "nft_tproxy" in refused.value.hint


def test_a_kernel_that_closes_no_connections_is_found_out(monkeypatch):
    monkeypatch.setattr(sock_diag, "_SOCK_DESTROY", 99)  # The kernel refuses a request that it does not know.
    assert "CONFIG_INET_DIAG_DESTROY" in capabilities.unsupported_reason(["socketDestroy"])
