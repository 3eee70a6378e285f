"""The options of qemu that all of these virtual machines share, and the daemon that gives them the host's files.

The machines are emulated, so they run wherever qemu does. Their clocks count executed instructions: a busy host delays
a machine, but it never appears slow from the inside. It sees one processor of about 200 to 1000 million instructions
per second. While it is idle, its clock follows the host's.
"""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.virtual_machine import DIE_WITH_PARENT

VIRTIOFSD: Final = "/usr/lib/qemu/virtiofsd"
_VIRTIOFSD_START_TIMEOUT_SECONDS: Final = 20.0


def qemu_command(folder: Path, *, kernel: Path, initrd: Path, parameters: str, megabytes: int) -> list[str]:
    """Return the command that boots a kernel with these further parameters.

    The guest's console is written to `folder/console`, and its /dev/ttyS1 is the command's standard input and output.
    It can mount the files that `sharing` provides in the same folder, under the tag `host`.
    """
    return [
        *("qemu-system-x86_64", "-nodefaults", "-no-user-config", "-no-reboot", "-display", "none"),
        *("-M", "q35", "-accel", "tcg,tb-size=512", "-icount", "shift=0", "-cpu", "max", "-m", str(megabytes)),
        *("-object", f"memory-backend-memfd,id=memory,size={megabytes}M,share=on", "-numa", "node,memdev=memory"),
        *("-chardev", f"socket,id=host,path={folder / 'host.sock'}"),
        *("-device", "vhost-user-fs-pci,chardev=host,tag=host"),
        *("-kernel", str(kernel), "-initrd", str(initrd)),
        *("-append", f"console=ttyS0 quiet panic=-1 mitigations=off {parameters}"),
        *("-serial", f"file:{folder / 'console'}", "-serial", "stdio"),
    ]


@contextlib.contextmanager
def sharing(folder: Path, source: Path, *, cache: str) -> Iterator[None]:
    """Share the files below `source` with the machine of `folder`. `cache` is virtiofsd's mode, such as `none`."""
    socket = folder / "host.sock"
    log = folder / "sharer.log"
    # virtiofsd keeps a descriptor for each file ever looked up. `no_readdirplus` avoids that for files only listed.
    options = f"sandbox=chroot,source={source},cache={cache},no_readdirplus"
    command = [*DIE_WITH_PARENT, VIRTIOFSD, f"--socket-path={socket}", "-o", options]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as daemon,
    ):
        try:
            wait_until(
                lambda: socket.exists() or daemon.poll() is not None,
                _VIRTIOFSD_START_TIMEOUT_SECONDS,
                "virtiofsd starts",
            )
            assert daemon.poll() is None, f"no files are shared: {log.read_text()}"
            yield
        finally:
            daemon.kill()
