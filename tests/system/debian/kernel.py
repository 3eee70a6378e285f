"""Debian's kernel and an initrd that mounts the host's files. Both are cached in `build/`; nothing is installed."""

import gzip
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.processes.virtual_machine import PROJECT_ROOT
from tests.system.debian.emulator import VIRTIOFSD

SYSTEMD: Final = "/lib/systemd/systemd"
_PACKAGES: Final = {
    "qemu-system-x86_64": "qemu-system-x86",
    VIRTIOFSD: "qemu-system-common",
    SYSTEMD: "systemd",
    "busybox": "busybox-static",
    "modprobe": "kmod",
    "cpio": "cpio",
    "apt-get": "apt",
    "mkfs.ext4": "e2fsprogs",
    "ip": "iproute2",
    "nft": "nftables",
}
_KERNEL_METAPACKAGE: Final = "linux-image-cloud-amd64"
"""The cloud kernel is small and has all the features that the checks need."""
_MODULES: Final = ("virtio_pci", "virtiofs", "overlay")
_APPLETS: Final = ("sh", "mount", "mkdir", "insmod", "switch_root", "cat")
_INIT: Final = """#!/bin/sh
export PATH=/bin
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
for module in $(cat /modules/order); do insmod "/modules/$module"; done
mount -t virtiofs -o ro host /lower
mount -t tmpfs tmpfs /overlay; mkdir /overlay/upper /overlay/work
mount -t overlay -o lowerdir=/lower,upperdir=/overlay/upper,workdir=/overlay/work root /root
for place in dev proc sys; do mount --move "/$place" "/root/$place"; done
exec switch_root /root "$checks"
"""
"""The init script of the initrd.

It mounts the host's root under an overlay that discards writes. The kernel parameter `checks` names the program that
becomes PID 1.
"""


class Kernel(NamedTuple):
    """The files needed to boot a kernel."""

    version: str
    image: Path
    initrd: Path
    modules: Path
    """The directory to mount at /lib/modules/<version>."""


def missing() -> str:
    """Return the requirement that this host lacks and how to meet it, or "" if there is none."""
    if os.geteuid() != 0:
        return "the rights of root, to share this machine's files with a virtual one"
    if os.uname().machine != "x86_64":
        return "an x86-64 processor, whose kernel the virtual machine runs"
    lacking = sorted({package for program, package in _PACKAGES.items() if shutil.which(program) is None})
    return f"what a virtual machine needs: apt-get install {' '.join(lacking)}" if lacking else ""


def prepared(cache: Path = PROJECT_ROOT / "build" / "debian") -> Kernel:
    """Return the kernel from the cache, downloading it from Debian's archive if necessary.

    Raises:
        CalledProcessError: If the download or the unpacking fails.
    """
    if not (cache / "version").exists():
        shutil.rmtree(cache, ignore_errors=True)
        cache.mkdir(parents=True)
        version = _fetch(cache)
        _make_initrd(cache, version)
        (cache / "version").write_text(version)
    version = (cache / "version").read_text()
    tree = cache / "kernel"
    return Kernel(version, tree / f"boot/vmlinuz-{version}", cache / "initrd", tree / f"lib/modules/{version}")


def _fetch(cache: Path) -> str:
    """Download and unpack the kernel, and return its version. An outdated package list is updated first."""
    try:
        package = _download(cache)
    except subprocess.CalledProcessError:
        _run(["apt-get", "update", "-q"])
        package = _download(cache)
    (archive,) = cache.glob("*.deb")
    _run(["dpkg-deb", "-x", str(archive), str(cache / "kernel")])
    archive.unlink()
    version = package.removeprefix("linux-image-")
    _run(["depmod", "-b", str(cache / "kernel"), version])
    return version


def _download(cache: Path) -> str:
    depends = _run(["apt-cache", "depends", _KERNEL_METAPACKAGE]).split()
    package = next(word for word in depends if word.startswith("linux-image-6") or word.startswith("linux-image-7"))
    _run(["apt-get", "download", "-q", package], cache)
    return package


def _make_initrd(cache: Path, version: str) -> None:
    """Build an initrd that loads the modules needed to mount the host's files, and then switches to them."""
    with tempfile.TemporaryDirectory() as folder:
        tree = Path(folder)
        for name in ("bin", "dev", "proc", "sys", "modules", "lower", "overlay", "root"):
            (tree / name).mkdir()
        busybox = shutil.which("busybox")
        assert busybox is not None
        shutil.copy(busybox, tree / "bin" / "busybox")
        for name in _APPLETS:
            (tree / "bin" / name).symlink_to("busybox")
        order: dict[str, Path] = {}
        for module in _MODULES:
            dependencies = _run(["modprobe", "-d", str(cache / "kernel"), "-S", version, "--show-depends", module])
            files = [Path(line.split()[1]) for line in dependencies.splitlines() if line.startswith("insmod ")]
            order |= {file.name: file for file in files}
        for file in order.values():
            shutil.copy(file, tree / "modules")
        (tree / "modules" / "order").write_text("\n".join(order))
        (tree / "init").write_text(_INIT)
        (tree / "init").chmod(0o755)
        names = "\n".join(str(path.relative_to(tree)) for path in sorted(tree.rglob("*")))
        packed = subprocess.run(
            ["cpio", "-oH", "newc", "--quiet"], cwd=tree, input=names.encode(), capture_output=True, check=True
        )
        (cache / "initrd").write_bytes(gzip.compress(packed.stdout, 1))


def _run(command: list[str], folder: Path | None = None) -> str:
    """Run a command and return its output."""
    return subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True, timeout=300, check=True).stdout
