"""django-oscar, a shop on Django, with one transaction for each request, as its documentation recommends."""

import dataclasses
import functools

from tests.applications.application import RACE_CHECKS, RETRY_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, REDIS, SMTP, fill_database
from tests.applications.installation import CACHE_BYTECODE, install_from_pypi
from tests.applications.processes import ServerCommand

_URLS = """
from django.apps import apps
from django.urls import include, path
urlpatterns = [
    path("i18n/", include("django.conf.urls.i18n")),
    path("", include(apps.get_app_config("oscar").urls[0])),
]
"""
_DEFAULT_SETTINGS = """
import oscar
from oscar.defaults import *
INSTALLED_APPS = [*oscar.INSTALLED_APPS, "sorl.thumbnail"]
"""
_SEED = """
from oscar.core.loading import get_model
def create(label, **fields):
    return get_model(*label.split(".")).objects.create(**fields)
create("address.Country", iso_3166_1_a2="GB", printable_name="United Kingdom", is_shipping_country=True)
tea = create("catalogue.Product", title="Tea", product_class=create("catalogue.ProductClass", name="Drinks"))
partner = create("partner.Partner", name="Warehouse")
create("partner.StockRecord", product=tea, partner=partner, partner_sku="tea", price=4, num_in_stock=10**6)
"""
_CONTEXT_PROCESSORS = (
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "oscar.apps.search.context_processors.search_form",
    "oscar.apps.checkout.context_processors.checkout",
    "oscar.core.context_processors.metadata",
)


def _settings(deployment: Deployment) -> dict[str, object]:
    ports = deployment.proxy_ports
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": ports[POSTGRESQL],
        "NAME": DATABASE_NAME,
        "USER": DATABASE_USER,
        "ATOMIC_REQUESTS": True,
    }
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{ports[REDIS]}"}
    templates = {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": _CONTEXT_PROCESSORS},
    }
    return {
        "SECRET_KEY": PASSWORD,
        "ALLOWED_HOSTS": ["127.0.0.1"],
        "ROOT_URLCONF": "urls",
        "SITE_ID": 1,
        "STATIC_URL": "/static/",
        "MEDIA_URL": "/media/",
        "MEDIA_ROOT": "media",
        "MIDDLEWARE": [
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
            "oscar.apps.basket.middleware.BasketMiddleware",
        ],
        "TEMPLATES": [templates],
        "DATABASES": {"default": database},
        "CACHES": {"default": cache},
        "EMAIL_HOST": "127.0.0.1",
        "EMAIL_PORT": ports[SMTP],
        "AUTHENTICATION_BACKENDS": ["oscar.apps.customer.auth_backends.EmailBackend"],
        # The default would take most of the time of each sign-up.
        "PASSWORD_HASHERS": ["django.contrib.auth.hashers.MD5PasswordHasher"],
        "HAYSTACK_CONNECTIONS": {"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}},
        "OSCAR_ALLOW_ANON_CHECKOUT": True,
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
    (processes.folder / "settings.py").write_text(_DEFAULT_SETTINGS + "".join(settings))
    (processes.folder / "urls.py").write_text(_URLS)
    environment = {"DJANGO_SETTINGS_MODULE": "settings"} | CACHE_BYTECODE
    django = [deployment.installation / "python", "-m", "django"]
    commands = [[*django, "migrate", "--skip-checks"], [*django, "shell", "--command", _SEED]]
    fill_database("oscar", processes, deployment.proxy_ports[POSTGRESQL], commands, environment)
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", "--threads", "16"]
    return ServerCommand([*gunicorn, "--no-control-socket", "django.core.wsgi:get_wsgi_application()"], environment)


APPLICATION = FlowApplication(
    name="oscar",
    dependencies=(POSTGRESQL, REDIS, SMTP),
    install=functools.partial(install_from_pypi, "oscar"),
    configure=_configure,
    flows=("oscar_checkout", "oscar_sign_up"),
    known_weaknesses=(
        KnownWeakness("a mail is sent before COMMIT", ("effect_without_commit",), source_files=("oscar/*",)),
    ),
)
REPETITIONS = dataclasses.replace(
    APPLICATION,
    flows=("oscar_two_items",),
    known_weaknesses=(
        KnownWeakness(
            "one of two additions to a basket is lost",
            RACE_CHECKS,
            step="POST /basket/add/*",
            fingerprint="*:lost_update basket_line",
            source_files=("oscar/apps/basket/abstract_models.py",),
        ),
        KnownWeakness(
            "an item that is added during the checkout is lost",
            RACE_CHECKS,
            fingerprint="*:POST /basket/add/* beside POST /checkout/preview/:*",
        ),
        KnownWeakness(
            "an ordered basket is open again",
            RACE_CHECKS,
            step="POST /checkout/preview/",
            source_files=("oscar/apps/basket/abstract_models.py", "oscar/apps/checkout/*"),
        ),
        KnownWeakness(
            "the confirmation precedes COMMIT, so a retry sends it again",
            RETRY_CHECKS,
            step="POST /checkout/preview/",
            dependency=POSTGRESQL,
            source_files=("oscar/apps/communication/utils.py",),
        ),
        KnownWeakness(
            "without the mail server, the order is stored, but every attempt shows an error",
            RETRY_CHECKS,
            step="POST /checkout/preview/",
            dependency=SMTP,
            source_files=("oscar/apps/communication/utils.py",),
        ),
    ),
)
