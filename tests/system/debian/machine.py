"""An emulated machine with Debian's kernel, systemd as PID 1, and the host's files."""

import contextlib
import shlex
import sys
from pathlib import Path
from typing import Final, Self

from tests.support.processes.virtual_machine import PROJECT_ROOT, Guest
from tests.system.debian.emulator import qemu_command, sharing
from tests.system.debian.kernel import SYSTEMD, Kernel

_MEGABYTES: Final = 1536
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
        self._cleanup = contextlib.ExitStack()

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
        self._cleanup.enter_context(sharing(self.folder, Path("/"), cache="always"))
        return qemu_command(
            self.folder,
            kernel=self.kernel.image,
            initrd=self.kernel.initrd,
            parameters=f"checks={init}",
            megabytes=_MEGABYTES,
        )

    def cut(self) -> None:
        super().cut()
        self._cleanup.close()

    def __str__(self) -> str:
        console = self.folder / "console"
        return super().__str__() + (console.read_text(errors="replace")[-3000:] if console.exists() else "")
