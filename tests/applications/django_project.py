"""A minimal Django project on PostgreSQL, for the applications that are only a Django app."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.applications.application import Deployment
from tests.applications.client import PASSWORD
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, POSTGRESQL, fill_database
from tests.applications.installation import CACHE_BYTECODE
from tests.applications.processes import ServerCommand


def serve_project(
    deployment: Deployment, name: str, settings: Mapping[str, object], urls: str, seed: str, options: Sequence[str]
) -> ServerCommand:
    """Write the project, fill its database, and return the command that serves it.

    Args:
        settings: Those that the app needs in addition to the common ones.
        urls: The source of `urls.py`.
        seed: The code that adds the first data.
        options: Further options of Gunicorn.
    """
    processes = deployment.processes
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": deployment.proxy_ports[POSTGRESQL],
        "NAME": DATABASE_NAME,
        "USER": DATABASE_USER,
    }
    write_project(processes.folder, database, settings, urls)
    environment = {"DJANGO_SETTINGS_MODULE": "settings"} | CACHE_BYTECODE
    django = [deployment.installation / "python", "-m", "django"]
    commands = [[*django, "migrate", "--skip-checks"], [*django, "shell", "--command", seed]]
    fill_database(name, processes, deployment.proxy_ports[POSTGRESQL], commands, environment)
    gunicorn = [deployment.installation / "gunicorn", "--bind", f"127.0.0.1:{deployment.port}", *options]
    return ServerCommand([*gunicorn, "--no-control-socket", "django.core.wsgi:get_wsgi_application()"], environment)


def write_project(folder: Path, database: Mapping[str, object], settings: Mapping[str, object], urls: str) -> None:
    """Write `settings.py` and `urls.py`."""
    lines = [f"{key} = {value!r}\n" for key, value in {**_common_settings(database), **settings}.items()]
    (folder / "settings.py").write_text("".join(lines))
    (folder / "urls.py").write_text(urls)


def _common_settings(database: Mapping[str, object]) -> dict[str, object]:
    return {
        "SECRET_KEY": PASSWORD,
        "ALLOWED_HOSTS": ["127.0.0.1"],
        "ROOT_URLCONF": "urls",
        "DATABASES": {"default": database},
        "LOGGING": {
            "version": 1,
            "disable_existing_loggers": False,
            "handlers": {"console": {"class": "logging.StreamHandler"}},
            "root": {"handlers": ["console"], "level": "ERROR"},
        },
    }
