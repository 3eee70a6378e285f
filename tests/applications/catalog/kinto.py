"""Kinto, a store for JSON documents on Pyramid. It keeps records and their permissions in PostgreSQL."""

import functools
import textwrap

from tests.applications.application import (
    BASIC_AUTHORIZATION,
    RACE_CHECKS,
    Application,
    Deployment,
    FlowApplication,
    KnownWeakness,
)
from tests.applications.client import PASSWORD, Client, Page
from tests.applications.dependencies import POSTGRESQL, database_url
from tests.applications.installation import CACHE_BYTECODE, install_from_pypi
from tests.applications.processes import ServerCommand

_BUCKET = "/v1/buckets/home"
_COLLECTION = f"{_BUCKET}/collections/notes"


def _configure(deployment: Deployment) -> ServerCommand:
    url = database_url(deployment.proxy_ports[POSTGRESQL]).replace("postgresql:", "postgresql+psycopg2:")
    configuration = f"""
        [server:main]
        use = egg:waitress#main
        listen = 127.0.0.1:{deployment.port}
        [app:main]
        use = egg:kinto
        kinto.storage_backend = kinto.core.storage.postgresql
        kinto.storage_url = {url}
        kinto.permission_backend = kinto.core.permission.postgresql
        kinto.permission_url = {url}
        kinto.userid_hmac_secret = {PASSWORD}
        multiauth.policies = basicauth
    """
    (deployment.processes.folder / "kinto.ini").write_text(textwrap.dedent(configuration))
    kinto = deployment.installation / "kinto"
    deployment.processes.run([kinto, "migrate", "--ini", "kinto.ini"], CACHE_BYTECODE)
    return ServerCommand([kinto, "start", "--ini", "kinto.ini"], CACHE_BYTECODE)


def _start(deployment: Deployment) -> None:
    deployment.add_secret("basic", BASIC_AUTHORIZATION)
    deployment.processes.start("kinto", *_configure(deployment))


def _prepare(client: Client) -> None:
    client.headers["Authorization"] = BASIC_AUTHORIZATION
    client.send("PUT", _BUCKET)
    client.send("PUT", _COLLECTION)
    client.send("PUT", f"{_COLLECTION}/records/first", {"data": {"text": "The first note"}})


APPLICATION = Application(
    name="kinto",
    dependencies=(POSTGRESQL,),
    install=functools.partial(install_from_pypi, "kinto"),
    start=_start,
    prepare=_prepare,
    session={"headers": {"Authorization": {"valueFrom": "basic"}}},
    pages={"note": Page(f"{_COLLECTION}/records/first", "The first note")},
    scanned_write={"path": f"{_COLLECTION}/records", "method": "POST", "body": {"data": {"text": "${unique}"}}},
)
REPETITIONS = FlowApplication(
    name="kinto",
    dependencies=(POSTGRESQL,),
    install=APPLICATION.install,
    configure=_configure,
    flows=("kinto_record",),
    known_weaknesses=(
        KnownWeakness(
            "two changes with the same If-Match both succeed",
            RACE_CHECKS,
            step="PATCH */records/first",
            source_files=("kinto/core/storage/postgresql/__init__.py", "kinto/core/resource/*"),
        ),
    ),
)
