"""dj-stripe, which copies Stripe's objects into a Django database, before and after the fix of a race."""

import dataclasses
import functools

from tests.applications.application import RACE_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD
from tests.applications.dependencies import POSTGRESQL, STRIPE
from tests.applications.django_project import serve_project
from tests.applications.flows.djstripe_webhooks import ENDPOINT_ID
from tests.applications.installation import install_from_pypi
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
    return {
        "INSTALLED_APPS": ["django.contrib.auth", "django.contrib.contenttypes", "djstripe"],
        "STRIPE_API_HOST": f"http://127.0.0.1:{deployment.proxy_ports[STRIPE]}",
        "STRIPE_TEST_SECRET_KEY": _API_KEY,
        "DJSTRIPE_FOREIGN_KEY_TO_FIELD": "id",
    }


def _configure(deployment: Deployment) -> ServerCommand:
    return serve_project(deployment, "djstripe", _settings(deployment), _URLS, _SEED, ("--threads", "16"))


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
