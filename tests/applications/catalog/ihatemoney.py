"""I Hate Money, a manager of shared budgets on Flask. It stores a bill, its debtors and its history in MySQL."""

from __future__ import annotations

import base64
import functools

from tests.applications.application import Application, Deployment
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import MYSQL, MYSQL_DATABASE_NAME
from tests.applications.installation import install_from_pypi

_PROJECT = "/api/projects/holiday"
_AUTHORIZATION = "Basic " + base64.b64encode(f"holiday:{PASSWORD}".encode()).decode()


def _start(deployment: Deployment) -> None:
    address = f"127.0.0.1:{deployment.proxy_ports[MYSQL]}"
    settings = {
        "SQLALCHEMY_DATABASE_URI": f"mysql+pymysql://root@{address}/{MYSQL_DATABASE_NAME}",
        "SECRET_KEY": PASSWORD,
        "PASSWORD_HASH_METHOD": "pbkdf2:sha256:1000",  # Each request checks the password.
    }
    settings_file = deployment.processes.folder / "ihatemoney.cfg"
    settings_file.write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))
    deployment.add_secret("basic", _AUTHORIZATION)
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", "--threads", "16"]
    deployment.processes.start(
        "ihatemoney",
        [*gunicorn, "--no-control-socket", "ihatemoney.wsgi:application"],
        {"IHATEMONEY_SETTINGS_FILE_PATH": str(settings_file)},
    )


def _prepare(client: Client) -> None:
    project = {"name": "Holiday", "id": "holiday", "password": PASSWORD, "contact_email": f"{USER}@example.com"}
    client.send("POST", "/api/projects", project)
    client.headers["Authorization"] = _AUTHORIZATION
    client.send("POST", f"{_PROJECT}/members", {"name": USER})


APPLICATION = Application(
    name="ihatemoney",
    dependencies=(MYSQL,),
    install=functools.partial(install_from_pypi, "ihatemoney"),
    start=_start,
    prepare=_prepare,
    session={"headers": {"Authorization": {"valueFrom": "basic"}}},
    pages={"members": Page(f"{_PROJECT}/members", USER)},
    scanned_write={
        "path": f"{_PROJECT}/bills",
        "method": "POST",
        "body": {"date": "2026-08-01", "what": "${unique}", "payer": 1, "payed_for": [1], "amount": "20"},
    },
)
