"""Tests that each fault which a node lists as available has its effect under the shipped unit, and then ends.

The effect is observed from outside the unit. A fault that this kernel lacks is tried in `tests/system/debian`.
"""

import json
import shlex
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import pytest

from raftchaos.faults.catalog import HOST_FAULTS
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.spec.registry import FAULTS
from tests.support.host.systemd_host import NODE, PLUGINS, REMOTE_ADDRESS, SystemdHost, systemd_host
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(600)]

MEBIBYTE: Final = 1024**2
SHOP: Final = {"port": 8000}
OTHER_VOLUME_PATHS: Final = ("/home/shop", "/usr/local/shop", "/var/lib/shop")
"""Folders that the sandboxing options of systemd would hide or protect. The volume is also mounted there."""
CLOCK_WRITER: Final = "#!/bin/sh\nwhile :; do date +%s > /run/clock; sleep 0.2; done\n"
CURL: Final = "curl --silent --fail --output /dev/null --max-time 2"
SHOP_IS_DOWN: Final = f"! {CURL} 127.0.0.1:8000"
SHOP_WAS_RESTARTED: Final = '[ "$(systemctl show -P MainPID shop)" != "$shop_pid" ]'
REMOTE_IS_UNREACHABLE: Final = f"! {CURL} {REMOTE_ADDRESS}:8000"
CONSENT: Final = "--allow restartDependency --allow restartService"
SECTORS_WRITTEN: Final = "awk '{print $7}' /sys/dev/block/$(mountpoint --fs-devno /srv)/stat"


class Case(NamedTuple):
    """A fault, and a shell command that succeeds only while the fault has its effect."""

    fault: str
    parameters: dict[str, Any]
    symptom: str
    preparation: str = "true"


def full_disk(folder: str) -> Case:
    """Return the case of a full disk at this folder."""
    return Case("disk_fill", {"path": folder, "full": True}, f"! head -c 4096 /dev/zero >> {folder}/log")


def maintenance_page(file: str) -> Case:
    """Return the case of the plug-in from the guide, with this flag file."""
    return Case("custom", {"plugin": "maintenance-page", "arguments": {"file": file}}, f"[ -e {file} ]")


CASES: Final = {
    "address_change": Case(
        "address_change",
        {"service": "caller", "dependency": f"{REMOTE_ADDRESS}:8000", "name": "provider.test"},
        "grep ^198.18 /tmp/caller-lookup",
    ),
    "clock_offset": Case(
        "clock_offset",
        {"command": ["write-clock"], "offsetSeconds": 3600},
        'rm -f /run/clock; sleep 1; [ "$(cat /run/clock)" -gt $(($(date +%s) + 3000)) ]',
    ),
    "cpu_load": Case("cpu_load", {}, "ps -eo pcpu,comm | awk '$1 > 30 && $2 ~ /stress-ng/' | grep ."),
    "custom": maintenance_page("/run/maintenance"),
    "custom-in-etc": maintenance_page("/etc/maintenance"),
    "dead_connections": Case(
        "dead_connections",
        {"hosts": REMOTE_ADDRESS, "ports": 8000},
        "nft list ruleset | grep dead_connections",
        preparation=f"exec 7<> /dev/tcp/{REMOTE_ADDRESS}/8000",
    ),
    "disk_fill": full_disk("/srv"),
    **{f"disk_fill-in-{path.split('/')[1]}": full_disk(path) for path in OTHER_VOLUME_PATHS},
    "disk_io_load": Case(
        "disk_io_load",
        {"path": "/srv"},
        f"before=$({SECTORS_WRITTEN}); sleep 1; [ $(($({SECTORS_WRITTEN}) - before)) -gt 2000 ]",
    ),
    "disk_throttle": Case(
        "disk_throttle",
        {**SHOP, "path": "/srv", "writeBytesPerSecond": MEBIBYTE // 8},
        f"! {CURL} --data-binary @/run/upload 127.0.0.1:8000",
    ),
    "dns_failure": Case("dns_failure", {}, "! timeout 2 getent ahostsv4 provider.test"),
    "file_descriptors": Case("file_descriptors", SHOP, SHOP_IS_DOWN),
    "latency": Case("latency", {"latencyMs": 3000}, f"! {CURL} 127.0.0.1:18000"),
    "memory_pressure": Case("memory_pressure", {"bytes": 400 * MEBIBYTE}, "ps -eo rss= | awk '$1 > 400000' | grep ."),
    "network_bandwidth": Case(
        "network_bandwidth",
        {"hosts": REMOTE_ADDRESS, "kilobytesPerSecond": 64},
        f"! {CURL} --data-binary @/run/upload {REMOTE_ADDRESS}:8000",
    ),
    "network_delay": Case("network_delay", {"hosts": REMOTE_ADDRESS, "delayMs": 3000}, REMOTE_IS_UNREACHABLE),
    "packet_loss": Case("packet_loss", {"hosts": REMOTE_ADDRESS, "percent": 100}, REMOTE_IS_UNREACHABLE),
    "packet_reject": Case("packet_reject", {"hosts": REMOTE_ADDRESS}, REMOTE_IS_UNREACHABLE),
    "partition": Case("partition", {"hosts": REMOTE_ADDRESS}, REMOTE_IS_UNREACHABLE),
    "process_kill": Case("process_kill", SHOP, SHOP_WAS_RESTARTED),
    "process_pause": Case("process_pause", SHOP, SHOP_IS_DOWN),
    "process_restart": Case("process_restart", {"unit": "shop.service"}, SHOP_WAS_RESTARTED),
    "process_restart-of-a-dependency": Case("process_restart", {"dependency": "shop"}, SHOP_WAS_RESTARTED),
    "process_restart-of-a-service": Case("process_restart", {"service": "shop"}, SHOP_WAS_RESTARTED),
}
"""The cases by name. All proxy faults act inside the same process, so `latency` stands for them."""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdHost]:
    """A host with a service that runs as another unit, a remote service, a proxy and plug-ins."""
    with systemd_host(tmp_path_factory.mktemp("host")) as host:
        host.start_service("shop", "Uploads")
        host.start_remote_service("provider", "NameServer", "sound", REMOTE_ADDRESS)
        lookups = "while :; do getent ahostsv4 provider.test > /tmp/caller-lookup; sleep 0.5; done"
        host.start_unit("caller", f"/bin/sh -c '{lookups}'", "User=daemon")
        host.write(f"{PLUGINS}/write-clock", CLOCK_WRITER, 0o755)
        host.run(
            f"cp -r {REPOSITORY_ROOT}/examples/plugins/executables/maintenance-page {PLUGINS}",
            f"head -c {MEBIBYTE // 2} /dev/zero > /run/upload",
            "raftchaos proxy add shop 127.0.0.1:18000 127.0.0.1:8000",
            *(f"mount --mkdir --bind /srv {path}" for path in OTHER_VOLUME_PATHS),
        )
        yield host


def test_every_fault_of_a_host_has_a_case() -> None:
    host_faults = {name for name in HOST_FAULTS if "kubernetes" not in FAULTS[name].needs}
    assert host_faults <= {case.fault for case in CASES.values()}


@pytest.mark.parametrize("name", CASES)
def test_a_fault_works_under_the_unit(host: SystemdHost, name: str) -> None:
    fault, parameters, symptom, preparation = CASES[name]
    if "ioController" in FAULTS[fault].needs:
        require(not capabilities.check_requirement("ioController"), "the io controller of cgroup v2")
    assert fault in json.loads(host.run(f"raftchaos node show {NODE} -o json"))["capabilities"]

    def has_symptom() -> bool:
        return host.attempt(symptom).exit_code == 0

    host.run("shop_pid=$(systemctl show -P MainPID shop)", preparation)
    assert not has_symptom()
    settings = shlex.join(f"--set={key}={json.dumps(value)}" for key, value in parameters.items())
    task = json.loads(host.run(f"raftchaos fault inject {fault} {settings} {CONSENT} --duration 5m -o json"))["id"]
    try:
        wait_until(has_symptom, 60, f"{fault} has its effect", 0.2)
    finally:
        if FAULTS[fault].kind == "continuous":
            host.run(f"raftchaos task cancel {task}")
        host.attempt(f"raftchaos task watch {task}")
    status = json.loads(host.run(f"raftchaos task show {task} -o json"))["status"]
    if FAULTS[fault].kind == "continuous":
        assert status == "cancelled"
        wait_until(lambda: not has_symptom(), 60, f"the effect of {fault} has ended", 0.2)
    else:
        assert status == "completed"
    wait_until(lambda: host.attempt(SHOP_IS_DOWN).exit_code != 0, 60, "the shop answers")
