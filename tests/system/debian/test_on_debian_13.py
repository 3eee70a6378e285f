"""The package on a clean Debian 13, with its own kernel, nftables, systemd and cgroup v2, and on Debian 11's kernel."""

import contextlib
import json
import shutil
from pathlib import Path

import pytest

from tests.support.packages import built_package
from tests.system.debian.debian_13 import KernelOf, booted, new_disk

pytestmark = [pytest.mark.root, pytest.mark.vm, pytest.mark.release, pytest.mark.timeout(5400)]

LINK = "--set service=shop --set dependency=redis --allow closeDatabaseConnections"
INIT = (
    "raftchaos init --service shop --url http://127.0.0.1:8000/cart --allow closeDatabaseConnections"
    " --outage-seconds 15 --dns-name redis cache.example"
)
SLOW_SECONDS = 1.4


@pytest.fixture(scope="module")
def disk(tmp_path_factory):
    return new_disk(tmp_path_factory.mktemp("disk"))


@contextlib.contextmanager
def shop_host(disk, release, folder):
    """Boot a machine that runs the shops and a peer. The first boot installs the package and creates the cluster."""
    with booted(disk, release, folder) as shell:
        shutil.copytree(Path(__file__).with_name("guest"), shell.folder / "guest")
        if shell.attempt("command -v raftchaos").exit_code:
            shutil.copy(built_package("deb"), shell.folder / "raftchaos.deb")
            shell.run("apt-get install -y ./raftchaos.deb")
        shell.run("bash guest/start-services.sh", "test -d /var/lib/raftchaos || raftchaos cluster create")
        shell.repeat_until("raftchaos status --wait", "quorum")
        shell.repeat_until("raftchaos discover", "shop.*redis")
        yield shell
        shell.run("sync")


def requests_of(shell, service):
    """Return the status and the seconds of each request since the previous call."""
    lines = shell.run(f"cat /run/{service}.requests && : > /run/{service}.requests").splitlines()
    return [(int(status), float(seconds)) for status, seconds in map(str.split, lines)]


def doctor_checks(shell):
    shell.attempt("raftchaos doctor -o json > doctor.json")
    return {check["name"]: check for check in json.loads((shell.folder / "doctor.json").read_text())["checks"]}


class TestOwnKernel:
    @pytest.fixture(scope="class")
    @staticmethod
    def shell(disk, tmp_path_factory):
        with shop_host(disk, KernelOf.DEBIAN_13, tmp_path_factory.mktemp("debian-13")) as shell:
            yield shell

    def test_the_system_has_no_python_and_lacks_nothing_that_rules_need(self, shell):
        shell.run("command -v python3", exit_code=1)
        assert shell.run("nft --version").startswith("nftables v1.1.")
        assert shell.run("stat -fc %T /sys/fs/cgroup") == "cgroup2fs\n"
        checks = doctor_checks(shell)
        for name in ("nftables", "cgroupMatch", "ownedTables", "redirectRules", "packetLog", "addressRules"):
            assert checks[name]["state"] == "ok", checks[name]

    @pytest.mark.parametrize(
        ("fault", "status"),
        [
            ("latency --set latencyMs=1500", 200),
            ("network_delay --set delayMs=1500", 200),
            ("redis_error", 502),
            ("packet_reject", 503),
            ("partition", 504),
            ("packet_loss --set percent=100", 504),
            ("dead_connections", 504),
            ("address_change --set name=cache.example", 504),
        ],
    )
    def test_a_fault_meets_only_its_service_and_is_reverted(self, shell, fault, status):
        requests_of(shell, "shop")
        requests_of(shell, "bystander")
        shell.run(f"raftchaos fault inject {fault} {LINK} --duration 6 --wait")
        affected = {code for code, seconds in requests_of(shell, "shop") if code != 200 or seconds > SLOW_SECONDS}
        assert status in affected
        assert {code for code, _ in requests_of(shell, "bystander")} == {200}
        assert shell.run("nft list ruleset") == ""
        shell.repeat_until("tail -n 1 /run/shop.requests", "^200 0")

    def test_the_table_tells_a_weak_service_from_a_repaired_one(self, shell):
        def table(exit_code):
            cells = "chaos/experiments/*-{short-outage,slow}.yaml"
            shell.run(f"raftchaos run {cells} --report report.json", exit_code=exit_code)
            matrix = json.loads((shell.folder / "report.json").read_text())["matrix"]
            return {cell["position"]["fault"]: cell["outcome"] for cell in matrix}

        shell.run(INIT)
        assert table(exit_code=0) == {"short-outage": "degradedAndRecovered", "slow": "degradedAndRecovered"}

        shell.run("echo VARIANT=weak > /etc/default/shop", "systemctl restart shop", "sleep 5")
        assert table(exit_code=1) == {"short-outage": "didNotRecover", "slow": "notTested"}


class TestOldKernel:
    @pytest.fixture(scope="class")
    @staticmethod
    def shell(disk, tmp_path_factory):
        with shop_host(disk, KernelOf.DEBIAN_11, tmp_path_factory.mktemp("debian-11")) as shell:
            assert shell.run("uname -r").startswith("5.10.")
            yield shell

    def test_doctor_names_what_the_kernel_lacks(self, shell):
        checks = doctor_checks(shell)
        assert checks["nftables"]["state"] == "ok"
        assert "Linux 5.13" in checks["ownedTables"]["fix"]

    def test_a_fault_is_refused_before_it_starts(self, shell):
        requests_of(shell, "shop")
        result = shell.attempt(f"raftchaos fault inject redis_error {LINK} --duration 6 --wait")
        assert result.exit_code != 0
        assert "Linux 5.13" in result.output
        assert {code for code, _ in requests_of(shell, "shop")} == {200}
        assert shell.run("nft list ruleset") == ""

    def test_init_leaves_out_what_the_host_cannot_do(self, shell):
        assert "Linux 5.13" in shell.attempt(INIT).output
        assert not list(shell.folder.glob("chaos/experiments/*-errors.yaml"))
