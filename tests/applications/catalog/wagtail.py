"""Wagtail, a content management system on Django. Without Redis, it redirects editors to the login page."""

import functools

from tests.applications import faults
from tests.applications.application import PASSWORD_SECRET, Application, Deployment
from tests.applications.client import PASSWORD, USER, Client, Page
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, REDIS
from tests.applications.experiments import Check, experiments
from tests.applications.installation import install_from_pypi

_URLS = """
from django.urls import include, path
urlpatterns = [path("admin/", include("wagtail.admin.urls")), path("", include("wagtail.urls"))]
"""
_NEW_COLLECTION = "/admin/collections/add/"
_DJANGO_APPS = ("auth", "contenttypes", "sessions", "messages", "staticfiles")


def _settings(deployment: Deployment) -> dict[str, object]:
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": deployment.proxy_ports[POSTGRESQL],
        "NAME": DATABASE_NAME,
        "USER": DATABASE_USER,
        "CONN_MAX_AGE": 600,
        "CONN_HEALTH_CHECKS": True,
    }
    session_cache = {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": f"redis://127.0.0.1:{deployment.proxy_ports[REDIS]}/0",
        "OPTIONS": {"IGNORE_EXCEPTIONS": True, "SOCKET_TIMEOUT": 1, "SOCKET_CONNECT_TIMEOUT": 1},
    }
    context_processors = ["django.template.context_processors.request", "django.contrib.auth.context_processors.auth"]
    templates = {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": context_processors},
    }
    return {
        "SECRET_KEY": PASSWORD,
        "ALLOWED_HOSTS": ["127.0.0.1"],
        "ROOT_URLCONF": "urls",
        "STATIC_URL": "/static/",
        "INSTALLED_APPS": [
            *("wagtail.users", "wagtail.search", "wagtail.admin", "wagtail", "taggit"),
            *(f"django.contrib.{name}" for name in _DJANGO_APPS),
        ],
        "MIDDLEWARE": [
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        "TEMPLATES": [templates],
        "DATABASES": {"default": database},
        "CACHES": {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}, "sessions": session_cache},
        "SESSION_ENGINE": "django.contrib.sessions.backends.cache",
        "SESSION_CACHE_ALIAS": "sessions",
        "WAGTAIL_SITE_NAME": "Example",
        "WAGTAILADMIN_BASE_URL": deployment.base_url,
        "WAGTAIL_ENABLE_UPDATE_CHECK": False,
    }


def _start(deployment: Deployment) -> None:
    processes = deployment.processes
    settings = [f"{name} = {value!r}\n" for name, value in _settings(deployment).items()]
    (processes.folder / "settings.py").write_text("".join(settings))
    (processes.folder / "urls.py").write_text(_URLS)
    environment = {"DJANGO_SETTINGS_MODULE": "settings", "DJANGO_SUPERUSER_PASSWORD": PASSWORD}
    django = [deployment.installation / "python", "-m", "django"]
    processes.run([*django, "migrate", "--skip-checks"], environment)
    account = ["--username", USER, "--email", f"{USER}@example.com"]
    processes.run([*django, "createsuperuser", "--no-input", "--skip-checks", *account], environment)
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", "--threads", "16"]
    processes.start(
        "wagtail", [*gunicorn, "--no-control-socket", "django.core.wsgi:get_wsgi_application()"], environment
    )


def _prepare(client: Client) -> None:
    client.send("GET", "/admin/login/")
    form = {"csrfmiddlewaretoken": client.cookies["csrftoken"], "username": USER, "password": PASSWORD}
    client.send("POST", "/admin/login/", form=form)


APPLICATION = Application(
    name="wagtail",
    dependencies=(POSTGRESQL, REDIS),
    install=functools.partial(install_from_pypi, "wagtail"),
    start=_start,
    prepare=_prepare,
    session={
        "login": [
            {"path": "/admin/login/", "capture": {"csrf": {"formField": "csrfmiddlewaretoken"}}},
            {
                "path": "/admin/login/",
                "method": "POST",
                "form": {"csrfmiddlewaretoken": "${csrf}", "username": USER, "password": PASSWORD_SECRET},
            },
            # The login has changed the token.
            {"path": _NEW_COLLECTION, "capture": {"editor_csrf": {"formField": "csrfmiddlewaretoken"}}},
        ]
    },
    pages={
        "home": Page("/", "Welcome to your new Wagtail site"),
        "editor": Page("/admin/pages/2/view_draft/", "Welcome to your new Wagtail site"),
    },
    scanned_write={
        "path": _NEW_COLLECTION,
        "method": "POST",
        "form": {"csrfmiddlewaretoken": "${editor_csrf}", "name": "Photos", "parent": "1"},
    },
    experiments=[
        *experiments(POSTGRESQL, [faults.SLOW, faults.DOWN, faults.HANGS, faults.POSTGRESQL_CANCELS], "home"),
        *experiments(POSTGRESQL, [faults.DOWN], "editor", check=Check.RECOVERY),
        *experiments(REDIS, [faults.SLOWER, faults.DOWN, faults.HANGS, faults.REDIS_LOADING], "editor"),
        *experiments(REDIS, [faults.DOWN], "editor", check=Check.LOAD),
        *experiments(REDIS, [faults.FLAPPING], "home", "editor", check=Check.SEQUENCE),
        *experiments(REDIS, [faults.DOWN], "home"),
    ],
)
