"""I Hate Money, a manager of shared budgets on Flask. It runs on MySQL, and for its flow on PostgreSQL."""

import base64
import functools

from tests.applications.application import (
    RACE_CHECKS,
    Application,
    Deployment,
    FlowApplication,
    KnownWeakness,
)
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import MYSQL, MYSQL_DATABASE_NAME, POSTGRESQL, SMTP, database_url
from tests.applications.installation import CACHE_BYTECODE, install_from_pypi
from tests.applications.processes import ServerCommand

_PROJECT = "/api/projects/holiday"
_AUTHORIZATION = "Basic " + base64.b64encode(f"holiday:{PASSWORD}".encode()).decode()


def _server_command(deployment: Deployment, dependency_settings: dict[str, object]) -> ServerCommand:
    settings = {
        **dependency_settings,
        "SECRET_KEY": PASSWORD,
        "PASSWORD_HASH_METHOD": "pbkdf2:sha256:1000",  # Each request checks the password.
    }
    settings_file = deployment.processes.folder / "ihatemoney.cfg"
    settings_file.write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", "--threads", "16"]
    return ServerCommand(
        [*gunicorn, "--no-control-socket", "ihatemoney.wsgi:application"],
        {"IHATEMONEY_SETTINGS_FILE_PATH": str(settings_file)} | CACHE_BYTECODE,
    )


def _start(deployment: Deployment) -> None:
    url = f"mysql+pymysql://root@127.0.0.1:{deployment.proxy_ports[MYSQL]}/{MYSQL_DATABASE_NAME}"
    deployment.add_secret("basic", _AUTHORIZATION)
    deployment.processes.start("ihatemoney", *_server_command(deployment, {"SQLALCHEMY_DATABASE_URI": url}))


def _configure_for_flow(deployment: Deployment) -> ServerCommand:
    ports = deployment.proxy_ports
    settings = {
        "SQLALCHEMY_DATABASE_URI": database_url(ports[POSTGRESQL]),
        "MAIL_SERVER": "127.0.0.1",
        "MAIL_PORT": ports[SMTP],
    }
    deployment.processes.start("ihatemoney", *_server_command(deployment, settings))
    deployment.wait_for_client().send("GET", "/healthcheck")  # It responds once it has migrated its database.
    return deployment.processes.stop("ihatemoney")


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
REPETITIONS = FlowApplication(
    name="ihatemoney",
    dependencies=(POSTGRESQL, SMTP),
    install=APPLICATION.install,
    configure=_configure_for_flow,
    flows=("ihatemoney_bill",),
    known_weaknesses=(
        KnownWeakness(
            "two members get the same name",
            RACE_CHECKS,
            step="POST */members*",
            # The commit in the API reaches the database through a hook in the second file.
            source_files=("ihatemoney/api/common.py", "ihatemoney/versioning.py"),
        ),
    ),
)
