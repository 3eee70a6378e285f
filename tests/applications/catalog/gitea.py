"""Gitea, a Git hosting service in Go. It keeps its sessions, cache and queues in Redis, and logs in with a form."""

from __future__ import annotations

import getpass
import re
from pathlib import Path

from tests.applications import faults
from tests.applications.application import BASIC_AUTHORIZATION, PASSWORD_SECRET, Application, Deployment
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, REDIS
from tests.applications.experiments import LEDGER_RECORD, Check, Ledger, experiments
from tests.applications.installation import install_from_conda_forge
from tests.support.requirements import find_program

VERSION = "1.25.5"
_REPOSITORY = f"/api/v1/repos/{USER}/notes"


def _install() -> Path:
    find_program("git")
    return install_from_conda_forge("gitea", VERSION)


def _start(deployment: Deployment) -> None:
    folder = deployment.processes.folder
    redis_url = f"redis://127.0.0.1:{deployment.proxy_ports[REDIS]}/0"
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
        [session]
        PROVIDER = redis
        PROVIDER_CONFIG = {redis_url}
        [cache]
        ADAPTER = redis
        HOST = {redis_url}
        [queue]
        TYPE = redis
        CONN_STR = {redis_url}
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
