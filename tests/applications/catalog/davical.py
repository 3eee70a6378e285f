"""DAViCal, a calendar server in PHP, as Debian packages it. It runs in Apache with mod_php."""

import functools
import shutil
from pathlib import Path

from tests.applications.application import RACE_CHECKS, Deployment, FlowApplication, KnownWeakness
from tests.applications.client import PASSWORD
from tests.applications.dependencies import DATABASE_USER, POSTGRESQL
from tests.applications.installation import unpack_from_debian
from tests.applications.processes import ServerCommand

_PHP = "php8.2"
_PHP_PACKAGES = (f"libapache2-mod-{_PHP}", *(f"{_PHP}-{name}" for name in ("common", "opcache", "pgsql", "xml")))
_PACKAGES = ("davical", "libawl-php", "apache2-bin", *_PHP_PACKAGES)
_EXTENSIONS = ("calendar", "ctype", "gettext", "iconv", "xml", "pdo", "pdo_pgsql", "pgsql")
_DATABASE_NAME = "davical"


def _create_database(deployment: Deployment) -> None:
    """Run DAViCal's own script, which also creates the role `davical_app` and sets the password of `admin`."""
    root = deployment.installation
    perl_libraries = [root / "usr/share/perl5", *root.glob("usr/lib/*-linux-gnu/perl5/*")]
    environment = {
        "PERL5LIB": ":".join(map(str, perl_libraries)),
        "PGHOST": "127.0.0.1",
        "PGPORT": str(deployment.proxy_ports[POSTGRESQL]),
        "PGUSER": DATABASE_USER,
    }
    deployment.processes.run([root / "usr/share/davical/dba/create-database.sh", _DATABASE_NAME, PASSWORD], environment)


def _copy_site(deployment: Deployment) -> Path:
    """Copy DAViCal and its library to where Apache's user can read them, and return the document root."""
    folder = deployment.processes.folder
    for name in ("davical", "awl"):
        shutil.copytree(deployment.installation / "usr/share" / name, folder / name, symlinks=True)
    connection = f"host=127.0.0.1 port={deployment.proxy_ports[POSTGRESQL]} dbname={_DATABASE_NAME} user=davical_app"
    (folder / "davical/config").mkdir()
    (folder / "davical/config/config.php").write_text(f"<?php $c->pg_connect[] = {connection!r};")
    return folder / "davical/htdocs"


def _configure(deployment: Deployment) -> ServerCommand:
    root = deployment.installation
    folder = deployment.processes.folder
    _create_database(deployment)
    php_settings = [
        f"extension_dir={next(root.glob('usr/lib/php/*/pdo.so')).parent}",
        *(f"extension={name}" for name in _EXTENSIONS),
        "zend_extension=opcache",
    ]
    # With PHP's own defaults, warnings would become part of the responses.
    production_settings = next(root.glob("usr/lib/php/*/php.ini-production")).read_text()
    (folder / "php.ini").write_text("\n".join([production_settings, *php_settings]))
    modules = root / "usr/lib/apache2/modules"
    directives = [
        *(f"LoadModule {name}_module {modules}/mod_{name}.so" for name in ("mpm_prefork", "authz_core", "dir")),
        f"LoadModule php_module {modules}/lib{_PHP}.so",
        f"PHPIniDir {folder}",
        "ServerName 127.0.0.1",
        f"Listen 127.0.0.1:{deployment.port}",
        "User www-data",
        "Group www-data",
        "PidFile apache.pid",
        "DefaultRuntimeDir .",
        'ErrorLog "|/bin/cat"',
        f"DocumentRoot {_copy_site(deployment)}",
        "DirectoryIndex index.php",
        r'<FilesMatch "\.php$">',
        "SetHandler application/x-httpd-php",
        "</FilesMatch>",
    ]
    (folder / "apache.conf").write_text("\n".join(directives))
    environment = {"LD_LIBRARY_PATH": ":".join(map(str, root.glob("usr/lib/*-linux-gnu"))), "PHP_INI_SCAN_DIR": ""}
    return ServerCommand([root / "usr/sbin/apache2", "-d", folder, "-f", "apache.conf", "-DFOREGROUND"], environment)


APPLICATION = FlowApplication(
    name="davical",
    dependencies=(POSTGRESQL,),
    install=functools.partial(unpack_from_debian, "davical", _PACKAGES),
    configure=_configure,
    flows=("davical_event",),
    known_weaknesses=(
        KnownWeakness(
            "two changes with the same If-Match both succeed, and one is lost",
            RACE_CHECKS,
            step="PUT *",
            fingerprint="*:lost_edit",
        ),
        KnownWeakness(
            "one of two simultaneous PUTs of a new event gets 500",
            RACE_CHECKS,
            step="PUT *",
            fingerprint="*:server_error",
        ),
        KnownWeakness("one of two simultaneous requests for a new calendar gets 500", RACE_CHECKS, step="MKCALENDAR *"),
    ),
)
