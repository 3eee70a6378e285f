"""A scan reads the rows of a database that publishes no port, with the password in the settings of the service."""

import sys

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.rows import DatabaseAccess
from tests.support.docker.images import with_host_programs
from tests.support.docker.projects import ComposeProject
from tests.support.read_databases import PASSWORD
from tests.support.requirements import find_program
from tests.support.services import note_service


@pytest.mark.release
@pytest.mark.parametrize("network", [{}, {"ipv4_address": "172.29.7.20"}], ids=["directly", "through the tunnel"])
def test_the_rows_of_a_container_are_read(project: ComposeProject, network: dict[str, str]) -> None:
    programs = find_program("initdb").resolve().parent
    postgres = (
        f"echo {PASSWORD} > /tmp/password; {programs}/initdb -N -U notes --pwfile=/tmp/password /tmp/data; "
        f"echo 'CREATE TABLE note (n int)' | {programs}/postgres --single -D /tmp/data postgres; "
        f"echo host all all all md5 >> /tmp/data/pg_hba.conf; exec {programs}/postgres -D /tmp/data -F -h '*' -k /tmp"
    )
    is_ready = {"test": ["CMD", f"{programs}/pg_isready", "--host=127.0.0.1"], "interval": "1s", "retries": 120}
    port = free_port()
    database = with_host_programs(command=["sh", "-c", postgres], user="nobody", healthcheck=is_ready)
    notes = with_host_programs(
        command=[sys.executable, note_service.__file__, "0.0.0.0", "8080"],
        environment={"DATABASE_URL": f"postgresql://notes:{PASSWORD}@db/postgres"},
        ports=[f"127.0.0.1:{port}:8080"],
        depends_on={"db": {"condition": "service_healthy"}},
        networks={"default": network},
    )
    project.write(
        {"notes": notes, "db": database}, networks={"default": {"ipam": {"config": [{"subnet": "172.29.7.0/24"}]}}}
    )

    report = project.scan("--compose=notes", f"--url=POST http://127.0.0.1:{port}/notes", "--check=wrong_status")

    assert report.result.databases == (DatabaseAccess("db"),)
    assert PASSWORD not in (project.folder / "report.json").read_text()
