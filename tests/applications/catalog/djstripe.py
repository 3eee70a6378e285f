"""dj-stripe, which copies Stripe's objects into a Django database, before and after the fix of a race."""

from __future__ import annotations

import dataclasses
import functools

from tests.applications.application import RACE_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, STRIPE, fill_database
from tests.applications.flows.djstripe_webhooks import ENDPOINT_ID
from tests.applications.installation import CACHE_BYTECODE, install_from_pypi
from tests.applications.processes import ServerCommand

_API_KEY = "sk_test_" + "0" * 24
"""dj-stripe checks the form of the key. The stand-in for Stripe ignores it."""
_URLS = """
from django.urls import include, path
urlpatterns = [path("stripe/", include("djstripe.urls", namespace="djstripe"))]
"""
_SEED = f"""
from djstripe.models import Account, WebhookEndpoint
Account.get_or_retrieve_for_api_key({_API_KEY!r})
WebhookEndpoint.objects.create(
    id="we_shop", djstripe_uuid={ENDPOINT_ID!r}, secret={PASSWORD!r}, enabled_events=["*"], livemode=False
)
"""


def _settings(deployment: Deployment) -> dict[str, object]:
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": deployment.proxy_ports[POSTGRESQL],
        "NAME": DATABASE_NAME,
        "USER": DATABASE_USER,
    }
    return {
        "SECRET_KEY": PASSWORD,
        "ALLOWED_HOSTS": ["127.0.0.1"],
        "ROOT_URLCONF": "urls",
        "INSTALLED_APPS": ["django.contrib.auth", "django.contrib.contenttypes", "djstripe"],
        "DATABASES": {"default": database},
        "STRIPE_API_HOST": f"http://127.0.0.1:{deployment.proxy_ports[STRIPE]}",
        "STRIPE_TEST_SECRET_KEY": _API_KEY,
        "DJSTRIPE_FOREIGN_KEY_TO_FIELD": "id",
        "LOGGING": {
            "version": 1,
            "disable_existing_loggers": False,
            "handlers": {"console": {"class": "logging.StreamHandler"}},
            "root": {"handlers": ["console"], "level": "ERROR"},
        },
    }


def _configure(deployment: Deployment) -> ServerCommand:
    processes = deployment.processes
    settings = [f"{name} = {value!r}\n" for name, value in _settings(deployment).items()]
    (processes.folder / "settings.py").write_text("".join(settings))
    (processes.folder / "urls.py").write_text(_URLS)
    environment = {"DJANGO_SETTINGS_MODULE": "settings"} | CACHE_BYTECODE
    django = [deployment.installation / "python", "-m", "django"]
    commands = [[*django, "migrate", "--skip-checks"], [*django, "shell", "--command", _SEED]]
    fill_database("djstripe", processes, deployment.proxy_ports[POSTGRESQL], commands, environment)
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", "--threads", "16"]
    return ServerCommand([*gunicorn, "--no-control-socket", "django.core.wsgi:get_wsgi_application()"], environment)


BEFORE_FIX = FlowApplication(
    name="djstripe-old",
    dependencies=(POSTGRESQL, STRIPE),
    install=functools.partial(install_from_pypi, "djstripe-2.10.4"),
    configure=_configure,
    flows=("djstripe_webhooks",),
    known_weaknesses=(
        KnownWeakness(
            "a webhook that arrives twice at once gets 500",
            RACE_CHECKS,
            step="POST /stripe/webhook/*",
            source_files=("djstripe/models/core.py", "djstripe/models/base.py"),
        ),
    ),
)
AFTER_FIX = dataclasses.replace(
    BEFORE_FIX,
    name="djstripe-new",
    install=functools.partial(install_from_pypi, "djstripe-2.11.0"),
    known_weaknesses=(),
    must_pass=True,
)
