"""Gitea, a Git hosting service in Go. It keeps its sessions, cache and queues in Redis, and logs in with a form."""

import getpass
import re
from pathlib import Path

from tests.applications import faults
from tests.applications.application import (
    BASIC_AUTHORIZATION,
    PASSWORD_SECRET,
    RACE_CHECKS,
    RETRY_CHECKS,
    Application,
    Deployment,
    FlowApplication,
    KnownWeakness,
)
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, REDIS
from tests.applications.experiments import LEDGER_RECORD, Check, Ledger, experiments
from tests.applications.flows.gitea_issue import AUTHORIZATION_FILE
from tests.applications.installation import install_from_conda_forge
from tests.applications.processes import ServerCommand
from tests.support.requirements import find_program

VERSION = "1.25.5"
_REPOSITORY = f"/api/v1/repos/{USER}/notes"


def _install() -> Path:
    find_program("git")
    return install_from_conda_forge("gitea", VERSION)


def _redis_settings(port: int) -> str:
    redis_url = f"redis://127.0.0.1:{port}/0"
    return f"""
        [session]
        PROVIDER = redis
        PROVIDER_CONFIG = {redis_url}
        [cache]
        ADAPTER = redis
        HOST = {redis_url}
        [queue]
        TYPE = redis
        CONN_STR = {redis_url}
    """


def _start(deployment: Deployment) -> None:
    folder = deployment.processes.folder
    (folder / "app.ini").write_text(f"""
        RUN_USER = {getpass.getuser()}
        I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
        WORK_PATH = {folder}/gitea
        [server]
        HTTP_ADDR = 127.0.0.1
        HTTP_PORT = {deployment.port}
        DISABLE_SSH = true
        OFFLINE_MODE = true
        [database]
        DB_TYPE = postgres
        HOST = 127.0.0.1:{deployment.proxy_ports[POSTGRESQL]}
        NAME = {DATABASE_NAME}
        USER = {DATABASE_USER}
        {_redis_settings(deployment.proxy_ports[REDIS]) if REDIS in deployment.proxy_ports else ""}
        [security]
        INSTALL_LOCK = true
        [api]
        MAX_RESPONSE_ITEMS = 1000
        [cron.update_checker]
        ENABLED = false
    """)
    gitea = [deployment.installation / "gitea", "--config", folder / "app.ini"]
    environment = {"HOME": str(folder), "USER": getpass.getuser()}
    deployment.processes.run([*gitea, "migrate"], environment)
    account = ["--username", USER, "--password", PASSWORD, "--email", f"{USER}@example.com"]
    account += ["--must-change-password=false", "--access-token", "--access-token-scopes", "all"]
    output = deployment.processes.run([*gitea, "admin", "user", "create", *account], environment)
    deployment.add_secret("token", "token " + re.findall(r"\b[0-9a-f]{40}\b", output)[0])
    deployment.processes.start("gitea", [*gitea, "web"], environment)


def _prepare(client: Client) -> None:
    client.send("GET", "/user/login")
    client.send("POST", "/user/login", form={"_csrf": client.cookies["_csrf"], "user_name": USER, "password": PASSWORD})
    token_request = {"name": "independent", "scopes": ["all"]}
    token = client.send(
        "POST", f"/api/v1/users/{USER}/tokens", token_request, headers={"Authorization": BASIC_AUTHORIZATION}
    )
    client.headers["Authorization"] = f"token {token.json()['sha1']}"
    client.send("POST", "/api/v1/user/repos", {"name": "notes", "private": True})
    client.send("POST", f"{_REPOSITORY}/issues", {"title": "The first issue"})


def _configure_for_flow(deployment: Deployment) -> ServerCommand:
    _start(deployment)
    client = deployment.wait_for_client()
    _prepare(client)
    client.send("POST", f"{_REPOSITORY}/labels", {"name": "bug", "color": "#ff0000"})
    client.send("POST", f"{_REPOSITORY}/milestones", {"title": "The first release"})
    (deployment.processes.folder / AUTHORIZATION_FILE).write_text(client.headers["Authorization"])
    return deployment.processes.stop("gitea")


APPLICATION = Application(
    name="gitea",
    dependencies=(POSTGRESQL, REDIS),
    install=_install,
    start=_start,
    prepare=_prepare,
    session={
        "headers": {"Authorization": {"valueFrom": "token"}},
        "login": [
            {"path": "/user/login", "capture": {"csrf": {"formField": "_csrf"}}},
            {
                "path": "/user/login",
                "method": "POST",
                "form": {"_csrf": "${csrf}", "user_name": USER, "password": PASSWORD_SECRET},
            },
        ],
    },
    pages={
        "issue": Page(f"{_REPOSITORY}/issues/1", "The first issue"),
        "settings": Page("/user/settings", f"{USER}@example.com"),
        "label": Page(f"{_REPOSITORY}/labels", '"name":"bug"', "POST", {"name": "bug", "color": "#ff0000"}, 201),
    },
    ledger=Ledger(
        method="POST",
        write_path=f"{_REPOSITORY}/labels",
        body={"name": LEDGER_RECORD, "color": "#00ff00"},
        read_path=f"{_REPOSITORY}/labels?limit=1000",
        rows_query="SELECT name FROM label",
    ),
    experiments=[
        *experiments(POSTGRESQL, [faults.SLOW, faults.SLOWER, faults.DOWN, faults.FLAPPING], "issue"),
        *experiments(POSTGRESQL, [faults.DOWN], "issue", check=Check.LOAD),
        *experiments(POSTGRESQL, [faults.HANGS], "issue", check=Check.RECOVERY),
        *experiments(POSTGRESQL, [faults.POSTGRESQL_READ_ONLY], "label"),
        *experiments(POSTGRESQL, [faults.DOWN], "label", check=Check.LEDGER),
        *experiments(REDIS, [faults.SLOW, faults.DOWN, faults.HANGS], "settings"),
        # The queues poll Redis all the time, which must not count as use by this page.
        *experiments(REDIS, [faults.HANGS], "issue"),
    ],
)
REPETITIONS = FlowApplication(
    name="gitea",
    dependencies=(POSTGRESQL,),
    install=_install,
    configure=_configure_for_flow,
    flows=("gitea_issue",),
    known_weaknesses=(
        KnownWeakness("an issue gets two stopwatches", RACE_CHECKS, step="POST */stopwatch/start"),
        KnownWeakness("two requests at once book the time twice", RACE_CHECKS, step="POST */stopwatch/stop"),
        KnownWeakness(
            "a stopwatch that is stopped beside the closing of its issue books the time twice",
            RACE_CHECKS,
            fingerprint="*/stopwatch/stop beside PATCH *:tracked_time",
        ),
        KnownWeakness("a retry books the time twice", RETRY_CHECKS, step="POST */stopwatch/stop"),
        KnownWeakness("the counters of stars fall by two", RACE_CHECKS, step="DELETE */starred/*"),
    ),
)
