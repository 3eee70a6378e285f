"""Tests that the Python of the packages takes TLS roots and time zones from its host, and nothing else."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.host.packaged_hosts import hosts_with_package
from tests.support.host.systemd_host import SystemdHost
from tests.support.packages import built_package
from tests.support.tls.server_certificates import write_certificate

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(1800)]

PYTHON: Final = "/usr/lib/raftchaos/bin/python -I"
FETCH: Final = f"""{PYTHON} -c 'import urllib.request; urllib.request.urlopen("https://localhost:8443")'"""
UNTRUSTED: Final = "CERTIFICATE_VERIFY_FAILED"
RHEL_ROOTS: Final = "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"


@pytest.fixture
def host(tmp_path: Path, package: Path) -> Iterator[SystemdHost]:
    """A host with the .deb in the folder of its shell."""
    with hosts_with_package(tmp_path, "a", package) as (host,):
        yield host


def start_tls_server(host: SystemdHost) -> str:
    """Start a server that the host does not trust yet, and return the path of its certificate."""
    certificate, key = write_certificate(host.folder, "localhost")
    host.start_unit("tls", f"/usr/bin/openssl s_server -www -accept 127.0.0.1:8443 -cert {certificate} -key {key}")
    host.repeat_until(f"! {FETCH}", UNTRUSTED)
    return certificate


def test_the_deb_uses_the_tls_roots_and_time_zones_of_its_host(host: SystemdHost) -> None:
    host.run("dpkg --install raftchaos_*.deb")
    certificate = start_tls_server(host)
    host.run(f"cp {certificate} /usr/local/share/ca-certificates/", "update-ca-certificates", FETCH)

    host.run("cp /usr/share/zoneinfo/Asia/Tokyo /usr/share/zoneinfo/Office")
    offset = 'import datetime, zoneinfo; print(datetime.datetime.now(zoneinfo.ZoneInfo("Office")).utcoffset())'
    assert host.run(f"{PYTHON} -c '{offset}'").strip() == "9:00:00"


def test_the_rpm_finds_the_tls_roots_where_rhel_and_suse_keep_them(host: SystemdHost) -> None:
    host.run(f"rpm --install --nodeps {built_package('rpm')}")
    certificate = start_tls_server(host)
    host.run(f"install -D {certificate} {RHEL_ROOTS}", FETCH, f"rm {RHEL_ROOTS}")
    assert UNTRUSTED in host.run(FETCH, exit_code=1)
    host.run(f"cp {certificate} /etc/ssl/certs/$(openssl x509 -noout -hash -in {certificate}).0", FETCH)


def test_the_python_settings_of_the_host_reach_only_the_commands_of_users(host: SystemdHost) -> None:
    host.run("dpkg --install raftchaos_*.deb")
    assert host.run(f"{PYTHON} -c 'import compression.zstd, sqlite3' 2>&1") == ""
    user_site = host.run(f"{PYTHON} -c 'import site; print(site.getusersitepackages())'").strip()
    host.run(f"mkdir -p /srv/modules {user_site}", "install -m 666 /dev/null /srv/loaded")
    for module in ("/srv/modules/sitecustomize.py", f"{user_site}/usercustomize.py"):
        host.write(module, 'import sys; print(sys.orig_argv, file=open("/srv/loaded", "a"))')
    settings = "PYTHONPATH=/srv/modules PYTHONHOME=/srv/other-python"
    host.write("/etc/systemd/system/service.d/python.conf", f"[Service]\nEnvironment=HOME=/run {settings}\n")
    host.run("systemctl daemon-reload", f"export {settings}", "raftchaos cluster create")
    host.run("raftchaos fault inject memory_pressure --duration 1s --wait --set bytes=2097152")  # It starts a child.
    host.run("systemctl reload raftchaos")
    assert json.loads(host.run("raftchaos status --wait -o json"))["quorum"]["voters"] == ["a"]

    variables = host.run("raftchaos exec -- env")
    assert {line for line in variables.splitlines() if line.startswith("PYTHON")} == set(settings.split())
    assert "/usr/lib/raftchaos" not in variables
    assert host.run("cat /srv/loaded") == ""
