"""Roundcube, a webmail client in PHP, as Debian packages it. PHP's own server stands in for PHP-FPM."""

import functools

from tests.applications.application import Deployment, FlowApplication, KnownWeakness
from tests.applications.dependencies import DATABASE_NAME, DATABASE_USER, IMAP, POSTGRESQL, run_sql_file
from tests.applications.installation import unpack_from_debian
from tests.applications.processes import ServerCommand

_PHP = "php8.2"
_PHP_PACKAGES = ("cli", "cgi", "common", "intl", "mbstring", "xml", "pgsql", "opcache")
_PACKAGES = ("roundcube-core", "roundcube-pgsql", "dbconfig-no-thanks", *(f"{_PHP}-{name}" for name in _PHP_PACKAGES))
_EXTENSIONS = ("ctype", "iconv", "intl", "mbstring", "dom", "xml", "pdo", "pdo_pgsql")


def _configure(deployment: Deployment) -> ServerCommand:
    root = deployment.installation
    folder = deployment.processes.folder
    ports = deployment.proxy_ports
    sources = root / "usr/share/roundcube"
    run_sql_file(deployment.processes, ports[POSTGRESQL], sources / "SQL/postgres.initial.sql")
    settings = {
        "db_dsnw": f"pgsql://{DATABASE_USER}@127.0.0.1:{ports[POSTGRESQL]}/{DATABASE_NAME}",
        "imap_host": f"127.0.0.1:{ports[IMAP]}",
        "des_key": "only-for-this-test-12345",
        "log_driver": "stdout",
        "temp_dir": str(folder),
    }
    assignments = [f"$config[{name!r}] = {value!r};" for name, value in settings.items()]
    (folder / "config.inc.php").write_text("\n".join(["<?php", *assignments, "$config['plugins'] = [];"]))
    (folder / "defaults.inc.php").symlink_to(root / "etc/roundcube/defaults.inc.php")
    # The package is only unpacked, so its files are not where it expects them.
    (folder / "location.php").write_text(f"<?php define('INSTALL_PATH', '{sources}/');")
    php_settings = [
        f"extension_dir={next(root.glob('usr/lib/php/*/pdo.so')).parent}",
        *(f"extension={name}" for name in _EXTENSIONS),
        "zend_extension=opcache",
        f'include_path=".:{root}/usr/share/php:/usr/share/php"',
        f"auto_prepend_file={folder}/location.php",
    ]
    (folder / "php.ini").write_text("\n".join(php_settings))
    environment = {
        "LD_LIBRARY_PATH": ":".join(map(str, root.glob("usr/lib/*-linux-gnu"))),
        "PHP_CLI_SERVER_WORKERS": "4",
        "PHP_INI_SCAN_DIR": "",
        "ROUNDCUBE_CONFIG_DIR": str(folder),
    }
    options = ["-c", "php.ini", "-S", f"127.0.0.1:{deployment.port}", "-t", str(sources)]
    return ServerCommand([root / "usr/bin" / _PHP, *options], environment)


APPLICATION = FlowApplication(
    name="roundcube",
    dependencies=(POSTGRESQL, IMAP),
    install=functools.partial(unpack_from_debian, "roundcube", _PACKAGES),
    configure=_configure,
    flows=("roundcube_settings",),
    known_weaknesses=(
        KnownWeakness("settings that were not stored are reported as saved", ("swallowed_error",), call="UPDATE users"),
    ),
)
