"""Every kind of rule loads in old and new releases of nft, and so does a ruleset that is saved during a fault."""

import asyncio
import contextlib
import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from raftchaos.capture.compose import sidecar
from raftchaos.faults.netstack import netns, nftables, tun
from raftchaos.faults.requirements import sample_rules
from raftchaos.faults.traffic import Cgroup, SocketOwner
from tests.support.host.debian_releases import unpack_programs
from tests.support.requirements import find_program

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(900)]

SAMPLES = (
    sample_rules.packet_faults,
    sample_rules.selection_by_user,
    sample_rules.selection_by_cgroup,
    sample_rules.address_change,
    sample_rules.redirect,
    sample_rules.inbound_redirect,
    sample_rules.observation,
)
# nft lists a cgroup by the name of a folder with its inode, so the test does not need a hierarchy of cgroup v2.
WITH_CGROUP = 'mount -t tmpfs tmpfs /sys/fs/cgroup && mkdir /sys/fs/cgroup/shop && exec "$@"'


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """This machine's nft, that of Debian 13, and the newest."""
    folders = [unpack_programs(suite, "nftables", tmp_path_factory.mktemp(suite)) for suite in ("trixie", "sid")]
    return [find_program("nft"), *(folder / "nft" for folder in folders)]


def run(nft, *arguments, text=""):
    command = ["unshare", "--mount", "sh", "-c", WITH_CGROUP, "sh", nft, *arguments]
    completed = subprocess.run(command, input=text, capture_output=True, text=True, timeout=60, check=False)
    assert (completed.returncode, completed.stderr) == (0, ""), nft
    return completed.stdout


def check_saved_rulesets(programs, install):
    """Install rules and list them with each program, and load each listing with each program."""

    def save(nft):
        with contextlib.ExitStack() as stack:
            install(nft, stack)
            return run(nft, "list", "ruleset")

    def load(nft, saved):
        # nft reads a rule that forwards to a device only while that device exists.
        subprocess.run(["ip", "tuntap", "add", "raftchaos0", "mode", "tun"], check=True)
        run(nft, "-f", "-", text=saved)

    for saving_nft in programs:
        saved = netns.call_in_empty_namespace(partial(save, saving_nft))
        assert " hook " in saved
        for loading_nft in programs:
            netns.call_in_empty_namespace(partial(load, loading_nft, saved))


@pytest.mark.parametrize("render", SAMPLES)
def test_the_scripts_of_faults(programs, render, monkeypatch):
    monkeypatch.setattr(sample_rules, "_CGROUP", SocketOwner(cgroups=(Cgroup("/sys/fs/cgroup/shop", 1, 1),)))
    sample = render()

    def install(nft, stack):
        run(nft, "-f", "-", text=sample.script)
        if sample.is_owned:
            nftables.import_ruleset([*nftables.export_ruleset(), *sample.encoded_rules])

    check_saved_rulesets(programs, install)


def test_the_rules_of_the_compose_sidecar(programs):
    async def capture(stack):
        program = sidecar.Sidecar()
        stack.enter_context(program._table._socket)
        await program.capture([("192.0.2.1", 80)], ["192.0.2.0/24", "2001:db8::/32"], ["192.0.2.254", "2001:db8::1"])
        await program.refuse([("2001:db8::2", 80)])

    check_saved_rulesets(programs, lambda nft, stack: asyncio.run(capture(stack)))


def test_the_owned_tables_of_a_delay(programs):
    check_saved_rulesets(programs, lambda nft, stack: tun.attach(stack, "raftchaos_delay", "lo", {0x8000_0020: 0}))


def test_doctor_names_an_nft_that_is_too_old(tmp_path):
    old_nft = unpack_programs("bullseye", "nftables", tmp_path) / "nft"
    script = f'mount --bind {old_nft} {find_program("nft")} && ip link set lo up && exec "$@"'
    doctor = [Path(sys.executable).with_name("raftchaos"), "doctor", "-o", "json"]
    command = ["unshare", "--mount", "--net", "sh", "-c", script, "sh", *doctor]
    output = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False).stdout
    checks = {check["name"]: check for check in json.loads(output)["checks"]}
    assert checks["nftables"]["state"] == "ok", "faults that select hosts and ports work"
    assert checks["socketMatch"]["observed"].startswith("nftables v0.9.8 refuses the rules")
    assert "1.0.2 or later" in checks["socketMatch"]["fix"]
    assert not {"cgroupMatch", "redirectRules"} & checks.keys(), "they share the row of socketMatch"
    assert len(checks["socketMatch"]["unavailableFeatures"]) == 3
