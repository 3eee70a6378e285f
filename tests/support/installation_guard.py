"""A pytest plugin that keeps all tests away from the developer's own raftchaos, home directory and settings.

Without it, a test of `fault revert --all` would revert the faults of the machine's service, and one of `status` would
use the developer's login.

The environment, which child processes inherit, names a private home, state and runtime directory. No variable moves the
folders of the system service, so they are hidden in two ways. In this process, its data directory has another path.
For child processes, root covers its folders in a mount namespace, and their permissions keep other users out.
"""

import ctypes
import os
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from raftchaos.common.identity import local_data_dirs
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE

_SERVICE_DATA_DIR: Final = local_data_dirs.SERVICE_DATA_DIR
_INSTALLED_FOLDERS: Final = (_SERVICE_DATA_DIR, Path("/etc/raftchaos"))
"""The folders that show that the system service is installed."""
_SERVICE_RUNTIME_DIR: Final = Path("/run/raftchaos")

_HIDDEN_VARIABLES: Final = ("RAFTCHAOS_", "XDG_", "KUBECONFIG", "KUBERNETES_SERVICE_", "DOCKER_", "COMPOSE_")
"""The prefixes of the variables that lead to the developer's peers, folders, clusters and containers."""
_TEST_SETTINGS: Final = (
    "RAFTCHAOS_APPLICATIONS_CACHE",
    "RAFTCHAOS_REQUIRE_ALL",
    "RAFTCHAOS_TEST_",
    "RAFTCHAOS_TORTURE_",
)
"""The prefixes of the variables that only the tests read."""
_PACKAGE_SETTINGS: Final = (".config/pip/pip.conf", ".pip/pip.conf", ".npmrc", ".condarc", ".mambarc")
"""The only files that the private home inherits. Behind a mirror, a test could install no package without them."""

_MS_REC: Final = 0x4000
_MS_SLAVE: Final = 0x8_0000
_libc: Final = ctypes.CDLL(None, use_errno=True)


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Isolate this process before it imports a test. Each worker of pytest-xdist gets folders of its own."""
    _hide_service_from_children()
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    for name in list(os.environ):
        if name.startswith(_HIDDEN_VARIABLES) and not name.startswith(_TEST_SETTINGS):
            patch.delenv(name)
    home = _private_folder(config)
    _copy_package_settings(Path.home(), home)
    patch.setenv("HOME", str(home))
    patch.setenv(RUNTIME_DIR_VARIABLE, str(_private_folder(config)))
    patch.setattr(local_data_dirs, "SERVICE_DATA_DIR", home / "service")


@pytest.fixture(autouse=True)
def private_state_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hide the data directories of other tests, which `fault revert --all` would find."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.getbasetemp() / "state" / uuid.uuid4().hex))
        yield


def _copy_package_settings(real_home: Path, home: Path) -> None:
    for name in _PACKAGE_SETTINGS:
        if os.path.isfile(real_home / name):
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            (real_home / name).copy(home / name)


def _private_folder(config: pytest.Config) -> Path:
    """Create a folder that lasts as long as the run. Its path is short enough for sockets."""
    folder = tempfile.TemporaryDirectory(prefix="rc-", dir="/tmp")
    config.add_cleanup(folder.cleanup)
    return Path(folder.name)


def _hide_service_from_children() -> None:
    """Cover the folders of an installed service, or refuse to run if a child process could then change its data."""
    if not any(map(os.path.isdir, _INSTALLED_FOLDERS)):
        return
    try:
        os.unshare(os.CLONE_NEWNS)
        _mount("/", flags=_MS_REC | _MS_SLAVE)  # Otherwise the service would see the empty folders too.
        for folder in filter(os.path.isdir, (*_INSTALLED_FOLDERS, _SERVICE_RUNTIME_DIR)):
            _mount(folder, file_system=b"tmpfs", options=b"mode=700")
    except OSError as error:
        if os.access(_SERVICE_DATA_DIR, os.X_OK):
            raise pytest.UsageError(
                f"found a raftchaos service in {_SERVICE_DATA_DIR}, and cannot hide it from the tests "
                f"({error.strerror}). Run them as a user who may not enter that folder."
            ) from error


def _mount(target: Path | str, *, file_system: bytes | None = None, flags: int = 0, options: bytes = b"") -> None:
    if _libc.mount(file_system, os.fsencode(target), file_system, ctypes.c_ulong(flags), options) != 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
