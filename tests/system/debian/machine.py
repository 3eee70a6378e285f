"""A virtual machine with Debian's kernel, systemd as PID 1, and the host's files.

The machine is emulated, so it runs wherever qemu does. Its clock counts executed instructions: a busy host delays it,
but it never appears slow from the inside. It sees one processor of about 200 to 1000 million instructions per second.
While it is idle, its clock follows the host's.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
import time
from pathlib import Path
from typing import Final, Self

from tests.support.processes.virtual_machine import DIE_WITH_PARENT, PROJECT_ROOT, Guest
from tests.system.debian.kernel import SYSTEMD, VIRTIOFSD, Kernel

_MEGABYTES: Final = 1536
_VIRTIOFSD_START_TIMEOUT_SECONDS: Final = 20.0
_VIRTIOFSD_OPTIONS: Final = ("-o", "sandbox=chroot", "-o", "source=/", "-o", "cache=always", "-o", "no_readdirplus")
"""virtiofsd keeps a descriptor for each file ever looked up. `no_readdirplus` avoids that for files only listed."""
_INIT: Final = """#!/bin/bash
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
mount -t tmpfs run /run; mkdir -p /run/systemd/system /dev/pts /dev/shm /lib/modules/{version}
mount -t devpts pts /dev/pts; mount -t tmpfs shm /dev/shm; mount -t tmpfs units /etc/systemd/system
mount --mkdir -t tmpfs scratch /scratch
mount --bind {modules} /lib/modules/{version}
ip link set lo up
modprobe -a loop ext4 tun veth nf_tables sch_htb sch_netem
cat > /run/systemd/system/checks.service <<'UNIT'
[Unit]
DefaultDependencies=no
[Service]
Type=exec
Environment=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
Environment=HOME=/root TMPDIR=/scratch PYTHONPATH={project} PYTHONUNBUFFERED=1
WorkingDirectory={project}
StandardOutput=file:/dev/ttyS1
StandardError=file:/dev/ttyS1
ExecStartPre=/bin/stty -F /dev/ttyS1 raw -echo
ExecStart={command}
UNIT
cat > /run/systemd/system/checks.target <<'UNIT'
[Unit]
DefaultDependencies=no
Requires=checks.service
AllowIsolate=yes
UNIT
exec {systemd} --unit=checks.target
"""
"""The script run as PID 1. No unit of the host starts: `/etc/systemd/system` is empty, and the target requires only the
checks. Temporary files are not in /tmp, which may hold the project, nor in /run, which a simulated host replaces.
"""


class DebianMachine(Guest):
    """A guest that runs one Python module as a systemd service. The module's output carries the guest's messages."""

    def __init__(self, folder: Path, kernel: Kernel, module: str, *arguments: str) -> None:
        """Prepare to run `python -m module arguments...` in the project's folder."""
        super().__init__(folder)
        self.kernel = kernel
        self._guest_command = [sys.executable, "-m", module, *arguments]
        self._virtiofsd: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        try:
            return super().__enter__()
        except BaseException:
            self.cut()
            raise

    def command(self) -> list[str]:
        init = self.folder / "init"
        init.write_text(
            _INIT.format(
                version=self.kernel.version,
                modules=shlex.quote(str(self.kernel.modules)),
                project=PROJECT_ROOT,
                command=" ".join(f'"{argument}"' for argument in self._guest_command),
                systemd=SYSTEMD,
            )
        )
        init.chmod(0o755)
        socket = self._start_virtiofsd()
        return [
            "qemu-system-x86_64",
            "-nodefaults",
            "-no-user-config",
            "-no-reboot",
            "-display",
            "none",
            "-M",
            "q35",
            "-accel",
            "tcg,tb-size=512",
            "-icount",
            "shift=0",
            "-cpu",
            "max",
            "-m",
            str(_MEGABYTES),
            "-object",
            f"memory-backend-memfd,id=memory,size={_MEGABYTES}M,share=on",
            "-numa",
            "node,memdev=memory",
            "-chardev",
            f"socket,id=host,path={socket}",
            "-device",
            "vhost-user-fs-pci,chardev=host,tag=host",
            "-kernel",
            str(self.kernel.image),
            "-initrd",
            str(self.kernel.initrd),
            "-append",
            f"console=ttyS0 quiet panic=-1 mitigations=off checks={init}",
            "-serial",
            f"file:{self.folder / 'console'}",
            "-serial",
            "stdio",
        ]

    def cut(self) -> None:
        super().cut()
        if self._virtiofsd is not None:
            self._virtiofsd.kill()
            self._virtiofsd.wait(10)
            self._virtiofsd = None

    def __str__(self) -> str:
        console = self.folder / "console"
        return super().__str__() + (console.read_text(errors="replace")[-3000:] if console.exists() else "")

    def _start_virtiofsd(self) -> Path:
        """Start the daemon that shares the host's files with the guest, and return its socket."""
        socket = self.folder / "host.sock"
        with (self.folder / "sharer.log").open("wb") as log:
            self._virtiofsd = subprocess.Popen(
                [*DIE_WITH_PARENT, VIRTIOFSD, f"--socket-path={socket}", *_VIRTIOFSD_OPTIONS],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        deadline = time.monotonic() + _VIRTIOFSD_START_TIMEOUT_SECONDS
        while not socket.exists():
            if self._virtiofsd.poll() is not None or time.monotonic() > deadline:
                raise AssertionError(f"no files are shared: {(self.folder / 'sharer.log').read_text()}")
            time.sleep(0.02)
        return socket
