"""Tests of the failover that `init` writes, for a service that writes to a real database through a real driver."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.host.running_system import FILES, install_script, start_as, start_postgres, wait_for
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.requirements import require_programs
from tests.support.services import pooled_writer
from tests.support.tls.server_certificates import write_certificate

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(900)]

ORDER = "curl -so /dev/null -m 10 -X POST -w '%{http_code}\\n' http://127.0.0.1:8000/orders"


def start_mariadb(host: Host) -> None:
    """Start a MariaDB that needs no password."""
    require_programs("mariadb-install-db", "mariadbd")
    options = f"--no-defaults --datadir={FILES}/mariadb --tmpdir={FILES}"
    start_as(host, "mysql", f"mariadb-install-db {options} --skip-test-db")
    host.run("wait $!")
    options += f" --socket={FILES}/mariadb.sock --skip-grant-tables --innodb-flush-log-at-trx-commit=0"
    start_as(host, "mysql", f"mariadbd {options}")
    wait_for(host, "grep 'ready for connections' mysql.log")


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    """A host with a peer."""
    require_programs("curl", "ip", "nft")
    with simulated_hosts(tmp_path, "a") as (host,):
        host.run(
            f"cd {host.folder} && mkdir -m 1777 {FILES}",
            f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1",
            "raftchaos peer &> peer.log &",
        )
        install_script(host, "orders", Path(pooled_writer.__file__).read_text())
        yield host


@pytest.mark.parametrize("pool", ["discards", "keeps"])
@pytest.mark.parametrize("database", ["postgres", "mariadb"])
def test_only_a_pool_that_keeps_read_only_connections_fails(host: Host, database: str, pool: str) -> None:
    {"postgres": start_postgres, "mariadb": start_mariadb}[database](host)
    start_as(host, "orders", f"orders {database} {pool} 8000")
    wait_for(host, f"{ORDER} | grep 200")
    wait_for(host, "raftchaos status --wait")
    host.run(f"while sleep 0.3; do {ORDER}; done > statuses &")

    host.run("raftchaos init --service orders --allow closeDatabaseConnections --allow disableTls")
    result = host.attempt("raftchaos run chaos/experiments/*-failover.yaml --report report.json", timeout=700)

    assert result.exit_code == (1 if pool == "keeps" else 0), result.output
    task = json.loads((host.folder / "report.json").read_text())["task"]
    _, read_only_step = task["steps"]
    (effect,) = read_only_step["effects"]
    if pool == "keeps":
        assert read_only_step["name"] in task["reason"]
        assert effect["statements"] > 10 * pooled_writer.POOL_SIZE
    else:
        assert effect["statements"] == pooled_writer.POOL_SIZE
    assert (host.folder / "statuses").read_text().count("503") >= effect["statements"]


def test_a_client_that_requires_tls_is_spared_the_errors_and_gets_its_failover(host: Host) -> None:
    certificate, key = write_certificate(host.folder)
    host.run(f"install -o postgres -m 600 {certificate} {key} {FILES}")
    files = (f"--ssl_cert_file={FILES}/{Path(certificate).name}", f"--ssl_key_file={FILES}/{Path(key).name}")
    start_postgres(host, "--ssl=on", *files)
    start_as(host, "orders", f"env HOME={FILES} PGSSLMODE=require orders postgres discards 8000")
    wait_for(host, f"{ORDER} | grep 200")
    wait_for(host, "raftchaos status --wait")
    host.run(f"while sleep 0.3; do {ORDER}; done > statuses &")

    host.run("raftchaos init --service orders --allow closeDatabaseConnections --allow disableTls")
    experiments = "chaos/experiments/*-errors.yaml chaos/experiments/*-failover.yaml"
    result = host.attempt(f"COLUMNS=500 raftchaos run {experiments}", timeout=700)

    assert result.exit_code == 0, result.output
    assert re.search("postgres +does not apply.* recovered", result.output), result.output
    assert "accepts no unencrypted connection, so its handling of errors is untested" in result.output
    # Each redirect costs the pool and a second of logins, and the failover costs the pool once more.
    assert (host.folder / "statuses").read_text().count("503") < 30
