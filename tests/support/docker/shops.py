"""The sample shops and their servers as Compose services. The servers' ports are published for a shop on the host."""

from typing import Any

from raftchaos.common.subprocesses.ports import free_port
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE, with_host_programs
from tests.support.docker.projects import ComposeProject
from tests.support.requirements import find_program
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, REDIS
from tests.support.services.sample_shops.deployment import SOURCES, ShopCommand, load_data, shop_command

CONTAINER_PORTS = {REDIS: 6379, POSTGRESQL: 5432, PAYMENTS: 8000}


def start_servers(project: ComposeProject, database_user: str) -> dict[str, int]:
    """Start Redis, PostgreSQL and the payments API, and return their published ports."""
    programs = find_program("initdb").resolve().parent
    postgres = (
        f"{programs}/initdb --no-sync --encoding=UTF8 --username={database_user} /tmp/data; "
        f"echo host all all all trust >> /tmp/data/pg_hba.conf; exec {programs}/postgres -D /tmp/data -F -h '*' -k /tmp"
    )
    is_ready = {"test": ["CMD", f"{programs}/pg_isready", "--host=127.0.0.1"], "interval": "5s", "retries": 60}
    payments = f"import payments; payments.PaymentsServer(('', {CONTAINER_PORTS[PAYMENTS]})).serve_forever()"
    services: dict[str, dict[str, Any]] = {
        REDIS: {"image": REDIS_IMAGE},
        POSTGRESQL: with_host_programs(command=["sh", "-c", postgres], user="nobody", healthcheck=is_ready),
        PAYMENTS: {
            "image": PYTHON_IMAGE,
            "command": ["python3", "-c", payments],
            "volumes": [f"{SOURCES}/payments.py:/payments.py:ro"],
        },
    }
    ports = {name: free_port() for name in services}
    for name, service in services.items():
        service["ports"] = [f"127.0.0.1:{ports[name]}:{CONTAINER_PORTS[name]}"]
    project.write(services)
    project.compose("up", "--wait")
    return ports


def add_shop(project: ComposeProject, language: str, *, repaired: bool = False) -> tuple[ShopCommand, dict[str, int]]:
    """Start the servers, and define the service `shop`. Return its command, and the servers' published ports."""
    ports = start_servers(project, "shop")
    load_data(ports)
    command = shop_command(language, CONTAINER_PORTS, repaired=repaired)
    hosts = {"SHOP_HOST": "0.0.0.0", "REDIS_HOST": REDIS, "POSTGRES_HOST": POSTGRESQL, "PAYMENTS_HOST": PAYMENTS}
    shop = with_host_programs(
        command=command.arguments, environment=hosts, ports=[f"127.0.0.1:{command.port}:{command.port}"]
    )
    project.write({"shop": shop}, "compose.override.yaml")
    return command, ports
