"""Kinto, a store for JSON documents on Pyramid. It keeps records and their permissions in PostgreSQL."""

from __future__ import annotations

import functools
import textwrap

from tests.applications.application import BASIC_AUTHORIZATION, Application, Deployment
from tests.applications.client import PASSWORD, Client, Page
from tests.applications.dependencies import POSTGRESQL, database_url
from tests.applications.installation import install_from_pypi

_BUCKET = "/v1/buckets/home"
_COLLECTION = f"{_BUCKET}/collections/notes"


def _start(deployment: Deployment) -> None:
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
    deployment.add_secret("basic", BASIC_AUTHORIZATION)
    kinto = deployment.installation / "kinto"
    deployment.processes.run([kinto, "migrate", "--ini", "kinto.ini"])
    deployment.processes.start("kinto", [kinto, "start", "--ini", "kinto.ini"])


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
