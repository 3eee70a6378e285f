"""Synapse, a Matrix chat server in Python and Rust. It answers many requests from caches, and logs in for a token."""

import functools
import json

from tests.applications import faults
from tests.applications.application import (
    PASSWORD_SECRET,
    Application,
    Deployment,
    FlowApplication,
)
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL
from tests.applications.experiments import LEDGER_RECORD, Check, Ledger, experiments
from tests.applications.flows.synapse_message import SESSION_FILE
from tests.applications.installation import CACHE_BYTECODE, install_from_pypi
from tests.applications.processes import ServerCommand

_API = "/_matrix/client/v3"
_ACCOUNT_DATA = f"{_API}/user/@{USER}:localhost/account_data"
_NO_RATE_LIMIT = {"per_second": 1000, "burst_count": 1000}


def _start(deployment: Deployment) -> None:
    listener = {
        "port": deployment.port,
        "bind_addresses": ["127.0.0.1"],
        "type": "http",
        "resources": [{"names": ["client"]}],
    }
    connection = {
        "host": "127.0.0.1",
        "port": deployment.proxy_ports[POSTGRESQL],
        "dbname": DATABASE_NAME,
        "user": DATABASE_USER,
    }
    configuration = {
        "server_name": "localhost",
        "report_stats": False,
        "signing_key_path": "signing.key",
        "macaroon_secret_key": PASSWORD,
        "trusted_key_servers": [],
        "listeners": [listener],
        "database": {"name": "psycopg2", "args": connection},
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "rc_message": _NO_RATE_LIMIT,
        "rc_login": {"address": _NO_RATE_LIMIT, "account": _NO_RATE_LIMIT},
    }
    (deployment.processes.folder / "homeserver.yaml").write_text(json.dumps(configuration))
    synapse = [deployment.installation / "synapse_homeserver", "--config-path", "homeserver.yaml"]
    deployment.processes.run([*synapse, "--generate-keys"], CACHE_BYTECODE)
    deployment.processes.start("synapse", synapse, CACHE_BYTECODE)


def _finish_migrations(deployment: Deployment) -> None:
    options = ["--database-config", "homeserver.yaml", "--run-background-updates"]
    deployment.processes.run([deployment.installation / "update_synapse_database", *options])


def _prepare(client: Client) -> None:
    account = {"username": USER, "password": PASSWORD, "device_id": "INDEPENDENT", "auth": {"type": "m.login.dummy"}}
    registration = client.send("POST", f"{_API}/register", account)
    client.headers["Authorization"] = f"Bearer {registration.json()['access_token']}"


def _configure_for_flow(deployment: Deployment) -> ServerCommand:
    _start(deployment)
    client = deployment.wait_for_client()
    _prepare(client)
    room = client.send("POST", f"{_API}/createRoom", {}).json()["room_id"]
    (deployment.processes.folder / SESSION_FILE).write_text(json.dumps({"headers": client.headers, "room": room}))
    server = deployment.processes.stop("synapse")
    _finish_migrations(deployment)
    return server


APPLICATION = Application(
    name="synapse",
    dependencies=(POSTGRESQL,),
    install=functools.partial(install_from_pypi, "synapse"),
    start=_start,
    prepare=_prepare,
    finish_migrations=_finish_migrations,
    session={
        "headers": {"Authorization": "Bearer ${token}"},
        "login": [
            {
                "path": f"{_API}/login",
                "method": "POST",
                "body": {"type": "m.login.password", "user": USER, "password": PASSWORD_SECRET},
                "capture": {"token": {"jsonPath": "$.access_token"}},
            }
        ],
    },
    pages={
        "devices": Page(f"{_API}/devices", "INDEPENDENT"),
        "whoami": Page(f"{_API}/account/whoami", f"@{USER}:localhost"),
        "save": Page(f"{_ACCOUNT_DATA}/com.example.theme", "{}", "PUT", {"theme": "dark"}),
    },
    ledger=Ledger(
        method="PUT",
        write_path=f"{_ACCOUNT_DATA}/{LEDGER_RECORD}",
        body={"text": LEDGER_RECORD},
        read_path=f"{_ACCOUNT_DATA}/{LEDGER_RECORD}",
        rows_query="SELECT account_data_type FROM account_data",
    ),
    experiments=[
        *experiments(POSTGRESQL, [faults.SLOW, faults.DOWN, faults.HANGS, faults.FLAPPING], "devices"),
        *experiments(POSTGRESQL, [faults.SLOW, faults.VERY_SLOW], "devices", check=Check.LOAD),
        *experiments(POSTGRESQL, [faults.POSTGRESQL_READ_ONLY], "devices", "save", check=Check.SEQUENCE),
        *experiments(POSTGRESQL, [faults.DOWN], "save", check=Check.RECOVERY),
        *experiments(POSTGRESQL, [faults.HANGS], "save", check=Check.LEDGER),
        # This page comes from a cache, while background jobs keep using the database.
        *experiments(POSTGRESQL, [faults.SLOWER], "whoami"),
    ],
)
REPETITIONS = FlowApplication(
    name="synapse",
    dependencies=(POSTGRESQL,),
    install=APPLICATION.install,
    configure=_configure_for_flow,
    flows=("synapse_message",),
    false_findings={
        "race_condition:two users at *": "a room accepts concurrent events, and joins them with the next one"
    },
)
