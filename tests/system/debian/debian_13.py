"""An emulated machine with a clean Debian 13, which has no Python. Its disk is built once, and cached in `build/`."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from enum import StrEnum
from pathlib import Path
from typing import Final

from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.shell import Shell
from tests.support.processes.virtual_machine import DIE_WITH_PARENT
from tests.support.requirements import require, require_programs
from tests.system.debian import kernel
from tests.system.debian.emulator import qemu_command, sharing

_CACHE: Final = REPOSITORY_ROOT / "build" / "debian-13"
_DISK: Final = _CACHE / "disk"
_MEGABYTES: Final = 3072
_BUILD_TIMEOUT_SECONDS: Final = 1800
_BOOT_TIMEOUT_SECONDS: Final = 900
_COMMAND_TIMEOUT_SECONDS: Final = 3600
"""A bound for a busy host. The slowest command, the installation, takes five minutes of CPU time."""
_PACKAGES: Final = (
    *("systemd-sysv", "dbus", "udev", "kmod", "initramfs-tools", "zstd", "mount"),
    # The guest has no network, so it must already have what the package depends on.
    *("ca-certificates", "iproute2", "nftables", "tzdata"),
    *("curl", "dnsmasq-base", "redis-tools", "redis-server"),
)
_SHELL_UNIT: Final = """[Unit]
After=basic.target dbus.service
[Service]
Environment=HOME=/root LANG=C.UTF-8
ExecStartPre=mount --mkdir -t virtiofs host ${SHARED}
ExecStart=bash -c 'exec < /dev/ttyS1; stty raw -echo; cd ${SHARED}; touch booted; exec bash'
[Install]
WantedBy=multi-user.target
"""


class KernelOf(StrEnum):
    """The release of Debian whose kernel a machine boots."""

    DEBIAN_11 = "bullseye"
    DEBIAN_13 = "trixie"


def new_disk(folder: Path) -> Path:
    """Return a disk with a clean system."""
    require(not kernel.missing(), kernel.missing())
    require_programs("mmdebstrap")
    if not _DISK.exists():
        _build_disk()
    _run("cp", "--sparse=always", _DISK, folder)
    return folder / _DISK.name


@contextlib.contextmanager
def booted(disk: Path, release: KernelOf, folder: Path) -> Iterator[Shell]:
    """Boot a machine, and provide root's shell in `folder/shared`, which both sides see.

    The machine is not shut down, so the disk keeps only what the guest has synchronized.
    """
    shared = folder / "shared"
    shared.mkdir()
    command = qemu_command(
        folder,
        kernel=_CACHE / f"vmlinuz-{release}",
        initrd=_CACHE / f"initrd.img-{release}",
        parameters=f"root=/dev/vda rw systemd.hostname=debian systemd.setenv=SHARED={shared}",
        megabytes=_MEGABYTES,
    )
    command += ["-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"]
    with (
        sharing(folder, shared, cache="none"),
        subprocess.Popen([*DIE_WITH_PARENT, *command], stdin=subprocess.PIPE, bufsize=0) as qemu,
    ):
        try:
            wait_until(
                lambda: (shared / "booted").exists() or qemu.poll() is not None, _BOOT_TIMEOUT_SECONDS, "Debian boots"
            )
            assert qemu.poll() is None, (folder / "console").read_text(errors="replace")
            yield Shell(qemu, shared, timeout=_COMMAND_TIMEOUT_SECONDS)
        finally:
            qemu.kill()


def _build_disk() -> None:
    """Install Debian 13 with both kernels from the archive that this machine uses, and copy the kernels out."""
    shutil.rmtree(_CACHE, ignore_errors=True)
    _CACHE.mkdir(parents=True)
    root = _CACHE / "root"
    archive = _run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian").split()[0]
    sources = [f"deb {archive} {release} main" for release in KernelOf]
    hooks = [f"--customize-hook={_kernel_installation(release)}" for release in KernelOf]
    # Packages that only Debian 11 has must not be installed because they were essential there.
    selection = ["--variant=custom", f"--include=?narrow(?codename({KernelOf.DEBIAN_13}),?essential)"]
    # The scripts of the packages run as root, and must not see the processes of this machine.
    installer = ["unshare", "--pid", "--kill-child", "--mount-proc", "mmdebstrap"]
    _run(*installer, *selection, f"--include=apt,{','.join(_PACKAGES)}", *hooks, KernelOf.DEBIAN_13, root, *sources)
    (root / "etc/systemd/system/shell.service").write_text(_SHELL_UNIT)
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n127.0.1.1 debian\n")
    _run("chroot", root, "systemctl", "enable", "shell")
    _run("chroot", root, "systemctl", "disable", "redis-server")
    draft = _CACHE / "draft"
    # Linux 5.10 cannot mount a file system with `orphan_file`.
    _run("mkfs.ext4", "-q", "-O", "^orphan_file", "-d", root, draft, "4G")
    draft.rename(_DISK)
    shutil.rmtree(root)


def _kernel_installation(release: KernelOf) -> str:
    """Return a hook of mmdebstrap, which gets the new root as `$1`."""
    return f"""set -e
    package=$(chroot "$1" apt-cache depends linux-image-cloud-amd64/{release} |
      awk '/Depends: linux-image/ {{print $2}}')
    chroot "$1" apt-get install -qy --no-install-recommends "$package"
    for file in vmlinuz initrd.img; do cp "$1/boot/$file-${{package#linux-image-}}" '{_CACHE}'/$file-{release}; done"""


def _run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=_BUILD_TIMEOUT_SECONDS).stdout
