"""Parse Server, a backend for mobile apps on Node.js. It keeps objects in PostgreSQL, and caches sessions in Redis."""

import functools
import json

from tests.applications import faults
from tests.applications.application import PASSWORD_SECRET, Application, Deployment
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import POSTGRESQL, REDIS, database_url
from tests.applications.experiments import LEDGER_RECORD, Check, Ledger, experiments
from tests.applications.installation import install_from_npm
from tests.support.requirements import find_program

_APPLICATION_ID_HEADER = {"X-Parse-Application-Id": "shop"}
_ORDERS = "/parse/classes/Order"


def _start(deployment: Deployment) -> None:
    package = deployment.installation / "parse-server"
    cache_adapter = {
        "module": str(package / "lib" / "Adapters" / "Cache" / "RedisCacheAdapter.js"),
        "options": {"url": f"redis://127.0.0.1:{deployment.proxy_ports[REDIS]}"},
    }
    configuration = {
        "appId": "shop",
        "masterKey": PASSWORD,
        "host": "127.0.0.1",
        "port": deployment.port,
        "serverURL": f"{deployment.base_url}/parse",
        "databaseURI": database_url(deployment.proxy_ports[POSTGRESQL]),
        "cacheAdapter": cache_adapter,
        "allowClientClassCreation": True,
    }
    (deployment.processes.folder / "parse.json").write_text(json.dumps(configuration))
    deployment.processes.start("parse-server", [find_program("node"), package / "bin" / "parse-server", "parse.json"])


def _prepare(client: Client) -> None:
    client.headers.update(_APPLICATION_ID_HEADER)
    user = client.send("POST", "/parse/users", {"username": USER, "password": PASSWORD}).json()
    client.headers["X-Parse-Session-Token"] = user["sessionToken"]
    client.send("POST", "/parse/classes/Note", {"text": "A private note", "ACL": {user["objectId"]: {"read": True}}})
    client.send("POST", _ORDERS, {"reference": "first"})


APPLICATION = Application(
    name="parse-server",
    dependencies=(POSTGRESQL, REDIS),
    install=functools.partial(install_from_npm, "parse-server"),
    start=_start,
    prepare=_prepare,
    session={
        "headers": {**_APPLICATION_ID_HEADER, "X-Parse-Session-Token": "${token}"},
        "login": [
            {
                "path": "/parse/login",
                "method": "POST",
                "body": {"username": USER, "password": PASSWORD_SECRET},
                "capture": {"token": {"jsonPath": "$.sessionToken"}},
            }
        ],
    },
    pages={
        "notes": Page("/parse/classes/Note", "A private note"),
        "order": Page(_ORDERS, "objectId", "POST", {"reference": "another"}, 201),
        "health": Page("/parse/health", '"ok"'),
    },
    ledger=Ledger(
        method="POST",
        write_path=_ORDERS,
        body={"reference": LEDGER_RECORD},
        read_path=f"{_ORDERS}?keys=reference&limit=10000",
        rows_query='SELECT reference FROM "Order"',
    ),
    experiments=[
        *experiments(POSTGRESQL, [faults.SLOW, faults.DOWN, faults.HANGS], "notes"),
        *experiments(POSTGRESQL, [faults.POSTGRESQL_READ_ONLY], "order", check=Check.LOAD),
        *experiments(POSTGRESQL, [faults.SLOW, faults.HANGS], "order", check=Check.LEDGER),
        *experiments(POSTGRESQL, [faults.HANGS], "health"),
        *experiments(REDIS, [faults.SLOW, faults.HANGS], "notes"),
        *experiments(REDIS, [faults.HANGS], "notes", check=Check.RECOVERY),
    ],
)
