"""Indico, which manages conferences, on Flask and SQLAlchemy. One command starts its web server and Celery worker."""

import functools
import json
import shlex
import shutil

from tests.applications.application import RACE_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD, USER
from tests.applications.dependencies import POSTGRESQL, REDIS, SMTP, database_url, fill_database
from tests.applications.flows.indico_registration import ORGANIZER_FILE, csrf_token
from tests.applications.installation import CACHE_BYTECODE, PYTHON_3_12, install_from_pypi
from tests.applications.processes import ServerCommand

_EXTENSIONS = """
import os, psycopg2, runpy
with psycopg2.connect(runpy.run_path(os.environ["INDICO_CONFIG"])["SQLALCHEMY_DATABASE_URI"]) as connection:
    connection.cursor().execute("CREATE EXTENSION pg_trgm; CREATE EXTENSION unaccent")
"""
_SEED = f"""
from datetime import UTC, datetime
from flask import session
from indico.web.flask.app import make_app
with make_app().test_request_context():
    from indico.core.db import db
    from indico.modules.auth import Identity
    from indico.modules.categories import Category
    from indico.modules.events.models.events import EventType
    from indico.modules.events.operations import create_event
    from indico.modules.events.registration.models.forms import ModificationMode, RegistrationForm
    from indico.modules.events.registration.util import create_personal_data_fields
    from indico.modules.users import User
    organizer = User(first_name="Alice", last_name="Jones", email="organizer@example.com", is_admin=True)
    organizer.identities.add(Identity(provider="indico", identifier={USER!r}, password={PASSWORD!r}))
    db.session.add(organizer)
    db.session.flush()
    session.set_session_user(organizer)
    dates = dict(start_dt=datetime(2099, 6, 1, tzinfo=UTC), end_dt=datetime(2099, 6, 3, tzinfo=UTC), timezone="UTC")
    conference = create_event(
        Category.get_root(),
        EventType.conference,
        dict(title="Conference", creator=organizer, **dates),
        add_creator_as_manager=False,
        features=["registration", "payment"],
    )
    form = RegistrationForm(event=conference, title="Attendees", start_dt=datetime(2020, 1, 1, tzinfo=UTC))
    form.base_price = 20
    form.currency = "EUR"
    form.moderation_enabled = True
    form.modification_mode = ModificationMode.allowed_always
    form.require_captcha = False
    create_personal_data_fields(form)
    db.session.add(form)
    db.session.commit()
"""


def _settings(deployment: Deployment) -> dict[str, object]:
    ports = deployment.proxy_ports
    folder = deployment.processes.folder / "data"
    return {
        "BASE_URL": deployment.base_url,
        "SECRET_KEY": PASSWORD.encode(),
        "DEFAULT_LOCALE": "en_GB",
        "DEFAULT_TIMEZONE": "UTC",
        "SQLALCHEMY_DATABASE_URI": database_url(ports[POSTGRESQL]),
        "CELERY_BROKER": f"redis://127.0.0.1:{ports[REDIS]}/0",
        "REDIS_CACHE_URL": f"redis://127.0.0.1:{ports[REDIS]}/1",
        "SMTP_SERVER": ("127.0.0.1", ports[SMTP]),
        "NO_REPLY_EMAIL": "no-reply@example.com",
        "SUPPORT_EMAIL": "operators@example.com",
        **dict.fromkeys(("CACHE_DIR", "LOG_DIR", "TEMP_DIR"), str(folder)),
        "STORAGE_BACKENDS": {"default": f"fs:{folder}"},
    }


def _log_organizer_in(deployment: Deployment, server: ServerCommand) -> None:
    """Store a session for the flow. It lives in Redis, and so outlasts the web server."""
    deployment.processes.start("indico", *server)
    client = deployment.wait_for_client()
    login = {"_provider": "indico", "identifier": USER, "password": PASSWORD}
    client.send("POST", "/login/", form={**login, "csrf_token": csrf_token(client.send("GET", "/login/"))})
    token = csrf_token(client.send("GET", "/event/1/manage/"))
    cookies = "; ".join(f"{name}={value}" for name, value in client.cookies.items())
    (deployment.processes.folder / ORGANIZER_FILE).write_text(json.dumps({"Cookie": cookies, "X-CSRF-Token": token}))
    deployment.processes.stop("indico")


def _configure(deployment: Deployment) -> ServerCommand:
    processes = deployment.processes
    programs = deployment.installation
    (processes.folder / "data").mkdir()
    settings = [f"{name} = {value!r}\n" for name, value in _settings(deployment).items()]
    (processes.folder / "indico.conf").write_text("".join(settings))
    # With these settings of Indico's installer, each error is mailed to the operators.
    logging_settings = next(programs.parent.glob("lib/*/site-packages/indico/logging.yaml.sample"))
    shutil.copy(logging_settings, processes.folder / "logging.yaml")
    environment = {
        "INDICO_CONFIG": str(processes.folder / "indico.conf"),
        "C_FORCE_ROOT": "1",
        # Indico then accepts mail addresses in .test without asking the DNS.
        "PYTEST_CURRENT_TEST": "indico",
        **CACHE_BYTECODE,
    }
    indico = f"{programs}/indico"
    python = f"{programs}/python"
    commands = [[python, "-c", _EXTENSIONS], [indico, "db", "prepare"], [python, "-c", _SEED]]
    fill_database("indico", processes, deployment.proxy_ports[POSTGRESQL], commands, environment)
    options = ["--bind", f"127.0.0.1:{deployment.port}", "--workers", "4", "--preload", "--timeout", "900"]
    server = [f"{programs}/gunicorn", *options, "--no-control-socket", "indico.web.flask.app:make_app()"]
    _log_organizer_in(deployment, ServerCommand(server, environment))
    worker = [indico, "celery", "worker", "--concurrency", "1"]
    return ServerCommand(["sh", "-c", f"{shlex.join(worker)} & exec {shlex.join(server)}"], environment)


APPLICATION = FlowApplication(
    name="indico",
    dependencies=(POSTGRESQL, REDIS, SMTP),
    install=functools.partial(install_from_pypi, "indico", PYTHON_3_12),
    configure=_configure,
    flows=("indico_registration",),
    known_weaknesses=(
        KnownWeakness(
            "a double click books two payments",
            RACE_CHECKS,
            step="POST */toggle-payment",
            fingerprint="*:duplicate events.payment_transactions",
            source_files=("indico/modules/events/payment/*",),
        ),
        KnownWeakness(
            "a double approval sends two mails",
            RACE_CHECKS,
            step="POST */approve",
            fingerprint="*:duplicate *",
            source_files=("indico/modules/events/*", "indico/core/emails.py"),
        ),
        KnownWeakness(
            "a registration that is paid beside its approval stays unpaid",
            RACE_CHECKS,
            fingerprint="*/approve beside POST */toggle-payment:event_registration.registrations",
            source_files=("indico/modules/events/*",),
        ),
    ),
    false_findings={
        "unsafe_retry:*:resent": "the additional mail is an alert for the operators",
        "race_condition:*:duplicate events.events": "the rejected copy only skips a registration number",
        "unsafe_retry:POST */registrations/*/:repeated": "the failed attempt only skips a registration number",
    },
)
