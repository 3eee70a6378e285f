"""pretix, a ticket shop on Django. One command starts its web server and, if it has Redis, its Celery worker."""

import dataclasses
import functools
import shlex

from tests.applications.application import RACE_CHECKS, RETRY_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, REDIS, SMTP, fill_database
from tests.applications.installation import CACHE_BYTECODE, PYTHON_3_14, install_from_pypi
from tests.applications.processes import ServerCommand

_PAYMENT_FILES = ("pretix/api/views/order.py", "pretix/base/models/orders.py", "pretix/base/models/base.py")
_SEED = f"""
from django_scopes import scopes_disabled
from pretix.base.models import Organizer
from pretix.base.settings import GlobalSettingsObject
GlobalSettingsObject().settings.update_check_perform = False
with scopes_disabled():
    club = Organizer.objects.create(name="Club", slug="club")
    concert = club.events.create(name="Concert", slug="concert", currency="EUR", date_from="2099-06-01T20:00Z")
    ticket = concert.items.create(name="Ticket", default_price=20, admission=True)
    concert.quotas.create(name="Seats", size=10**6).items.add(ticket)
    team = club.teams.create(name="API", all_events=True, all_event_permissions=True, all_organizer_permissions=True)
    team.tokens.create(name="Flow", token={PASSWORD!r})
"""


def _settings(deployment: Deployment) -> dict[str, str]:
    ports = deployment.proxy_ports
    settings = {
        "PRETIX_PRETIX_URL": deployment.base_url,
        "PRETIX_PRETIX_DATADIR": str(deployment.processes.folder / "data"),
        "PRETIX_DATABASE_BACKEND": "postgresql",
        "PRETIX_DATABASE_HOST": "127.0.0.1",
        "PRETIX_DATABASE_PORT": str(ports[POSTGRESQL]),
        "PRETIX_DATABASE_NAME": DATABASE_NAME,
        "PRETIX_DATABASE_USER": DATABASE_USER,
        "PRETIX_MAIL_HOST": "127.0.0.1",
        "PRETIX_MAIL_PORT": str(ports[SMTP]),
        "PRETIX_MAIL_FROM": "tickets@example.com",
        "PRETIX_DJANGO_SECRET": PASSWORD,
    }
    if REDIS in ports:
        redis = f"redis://127.0.0.1:{ports[REDIS]}"
        settings |= {
            "PRETIX_REDIS_LOCATION": f"{redis}/0",
            "PRETIX_CELERY_BACKEND": f"{redis}/1",
            "PRETIX_CELERY_BROKER": f"{redis}/2",
        }
    return settings


def server_command(deployment: Deployment) -> list[str]:
    """Return the command that starts the web server. It listens once it has loaded pretix."""
    options = ["--threads", "16", "--preload", "--timeout", "120", "--no-control-socket"]
    return [f"{deployment.installation}/gunicorn", "--bind", f"127.0.0.1:{deployment.port}", *options, "pretix.wsgi"]


def worker_command(deployment: Deployment) -> list[str]:
    """Return the command that starts the Celery worker."""
    return [f"{deployment.installation}/celery", "--app", "pretix.celery_app", "worker", "--concurrency", "1"]


def _configure(deployment: Deployment) -> ServerCommand:
    processes = deployment.processes
    programs = deployment.installation
    environment = _settings(deployment) | CACHE_BYTECODE
    (processes.folder / "data").mkdir()
    pretix = [programs / "python", "-m", "pretix"]
    commands = [[*pretix, "migrate"], [*pretix, "shell", "--command", _SEED]]
    fill_database("pretix", processes, deployment.proxy_ports[POSTGRESQL], commands, environment)
    server = server_command(deployment)
    if REDIS not in deployment.proxy_ports:  # Without a broker, pretix runs its jobs within the request.
        return ServerCommand(server, environment)
    worker = worker_command(deployment)
    return ServerCommand(["sh", "-c", f"{shlex.join(worker)} & {shlex.join(server)} & wait"], environment)


APPLICATION = FlowApplication(
    name="pretix",
    dependencies=(POSTGRESQL, REDIS, SMTP),
    install=functools.partial(install_from_pypi, "pretix", PYTHON_3_14),
    configure=_configure,
    flows=("pretix_payment",),
    # Its other weaknesses belong to later rounds, which a busy machine does not reach within the time limit.
    known_weaknesses=(
        KnownWeakness("an order is logged as paid twice, with two mails", RACE_CHECKS, step="POST */mark_paid/"),
        KnownWeakness(
            "a retry adds a second payment of 0.00", RETRY_CHECKS, step="POST */mark_paid/", fingerprint="*:repeated"
        ),
        KnownWeakness(
            "an order is paid without its mail, and a retry gets 400",
            RETRY_CHECKS,
            step="POST */mark_paid/",
            fingerprint="*:unfinished",
        ),
    ),
)
REPETITIONS = dataclasses.replace(
    APPLICATION,
    dependencies=(POSTGRESQL, SMTP),
    flows=("pretix_cancellation",),
    known_weaknesses=(
        KnownWeakness(
            "an order that is cancelled while it is paid ends as paid",
            RACE_CHECKS,
            fingerprint="*/mark_paid/ beside POST */mark_canceled/:pretixbase_order",
        ),
        KnownWeakness(
            "an order is logged as paid twice, with a second payment of 0.00",
            RACE_CHECKS,
            step="POST */mark_paid/",
            source_files=_PAYMENT_FILES,
        ),
        KnownWeakness(
            "an idempotency key stays locked",
            RETRY_CHECKS,
            step="POST */giftcards/",
            source_files=("pretix/base/models/giftcards.py",),
        ),
    ),
)
REPETITIONS_WITH_WORKER = dataclasses.replace(
    APPLICATION,
    name="pretix-confirm",
    flows=("pretix_confirmation",),
    known_weaknesses=(
        KnownWeakness(
            "a payment is confirmed, but its order stays pending, and a retry gets 400",
            RETRY_CHECKS,
            step="POST */confirm/",
            source_files=_PAYMENT_FILES,
        ),
    ),
)
