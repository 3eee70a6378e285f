"""django-wiki with the plugins of its installation guide. As by Django's default, a request has no transaction."""

import functools
from pathlib import Path

from tests.applications.application import RACE_CHECKS, RETRY_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import USER
from tests.applications.dependencies import POSTGRESQL
from tests.applications.django_project import serve_project
from tests.applications.flows.django_wiki_page import SESSION_KEY
from tests.applications.installation import PYTHON_3_12, install_from_pypi
from tests.applications.processes import ServerCommand

URLS = """
from django.urls import include, path
urlpatterns = [path("notifications/", include("django_nyt.urls")), path("", include("wiki.urls"))]
"""
SEED = f"""
from django.contrib.auth.models import User
from django.contrib.sessions.models import Session
from django.test import Client
from wiki.models import URLPath
URLPath.create_root(title="Home")
Client().force_login(User.objects.create_superuser({USER!r}))
Session.objects.update(session_key={SESSION_KEY!r}, expire_date="2099-01-01T00:00Z")
"""
_DJANGO_APPS = ("admin", "auth", "contenttypes", "humanize", "messages", "sessions", "sites", "staticfiles")
_PLUGINS = ("attachments", "notifications", "images", "macros")
_CONTEXT_PROCESSORS = (
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "sekizai.context_processors.sekizai",
)


def wiki_settings(folder: Path) -> dict[str, object]:
    """Return the settings that the wiki needs in a project in this folder."""
    templates = {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": _CONTEXT_PROCESSORS},
    }
    return {
        "SITE_ID": 1,
        "STATIC_URL": "/static/",
        "MEDIA_URL": "/media/",
        "MEDIA_ROOT": str(folder / "media"),
        "INSTALLED_APPS": [
            *(f"django.contrib.{name}" for name in _DJANGO_APPS),
            *("django_nyt", "mptt", "sekizai", "sorl.thumbnail", "wiki"),
            *(f"wiki.plugins.{name}" for name in _PLUGINS),
        ],
        "MIDDLEWARE": [
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.common.CommonMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        "TEMPLATES": [templates],
    }


def _configure(deployment: Deployment) -> ServerCommand:
    settings = wiki_settings(deployment.processes.folder)
    return serve_project(deployment, "django-wiki", settings, URLS, SEED, ("--workers", "3"))


APPLICATION = FlowApplication(
    name="django-wiki",
    dependencies=(POSTGRESQL,),
    install=functools.partial(install_from_pypi, "django-wiki", PYTHON_3_12),
    configure=_configure,
    flows=("django_wiki_page",),
    known_weaknesses=(
        KnownWeakness(
            "a retry stores a revision twice",
            RETRY_CHECKS,
            step="POST */_edit/",
            fingerprint="*:repeated",
            source_files=("wiki/models/article.py",),
        ),
        KnownWeakness(
            "two edits of one revision both succeed, and the page shows the older one",
            RACE_CHECKS,
            step="POST */_edit/",
            fingerprint="*:duplicate wiki_articlerevision",
            source_files=("wiki/models/article.py",),
        ),
        KnownWeakness(
            "two new pages at once corrupt the tree",
            RACE_CHECKS,
            fingerprint="*:two users at POST /_create/:wiki_urlpath",
            source_files=("wiki/models/urlpath.py",),
        ),
        KnownWeakness(
            "one of two simultaneous renames gets 500",
            RACE_CHECKS,
            step="POST */_move/",
            source_files=("wiki/models/urlpath.py", "wiki/views/article.py"),
        ),
    ),
)
