"""Makes a Python process on Linux look like one on another POSIX system. Put this folder in PYTHONPATH to use it.

Linux-only names disappear from the standard library and from libc, and /proc and /sys do not exist. Only psutil may
still read them, because it has an implementation of its own for each system.
"""

import errno
import os
import re
import resource
import select
import signal
import sys
import sysconfig
import time
from collections.abc import Callable
from types import FrameType, ModuleType
from typing import Any


def _remove(module: ModuleType, pattern: str) -> None:
    for name in filter(re.compile(pattern).fullmatch, dir(module)):
        delattr(module, name)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)


_remove(
    os,
    r"O_(PATH|TMPFILE|DIRECT|NOATIME)|fdatasync|posix_fa.*|POSIX_FADV_.*|pidfd_.*|P_PIDFD|pipe2|splice|SPLICE_.*"
    r"|sched_[gs]et(scheduler|param|affinity)|sched_param|memfd_create|MFD_.*|eventfd.*|timerfd_.*|[gs]etres[ug]id"
    r"|.*xattr|getrandom|copy_file_range|waitid|unshare|setns",
)
os.process_cpu_count = os.cpu_count  # Python does the same on a system without `sched_getaffinity`.
_remove(time, r"CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid")
_remove(select, r"epoll|EPOLL.*|POLLRDHUP")
_remove(signal, r"pidfd_send_signal|sigwaitinfo|sigtimedwait|SIGRTM..|SIGPWR")
_remove(resource, r"prlimit|RLIMIT_(MSGQUEUE|NICE|RTPRIO|RTTIME|SIGPENDING)")

import socket  # noqa: E402 - It imports `selectors`, which must not find epoll.

import psutil  # noqa: E402, F401 - It must choose its implementation before `sys.platform` changes.

# macOS defines SOCK_SEQPACKET and SO_ACCEPTCONN, but they fail there.
_remove(
    socket,
    r"AF_(NETLINK|PACKET)|NETLINK_.*|SOCK_(NONBLOCK|CLOEXEC|SEQPACKET)|MSG_(CMSG_CLOEXEC|MORE|FASTOPEN)"
    r"|SO_(PEERCRED|PASSCRED|MARK|ACCEPTCONN|DOMAIN|PROTOCOL)|TCP_(INFO|CORK|QUICKACK|KEEPIDLE|USER_TIMEOUT)",
)
sysconfig.get_config_vars()  # The name of their module depends on `sys.platform`.
sys.platform = "posix"

_LINUX_PATH = re.compile(r"/(proc|sys)(/|$)")
_LINUX_FUNCTION = re.compile(r"timerfd_.*|prctl|syscall|capset|statx|adjtimex|setns|unshare|fstatfs")


def _hide_linux_path(path: object) -> None:
    if not isinstance(path, str | bytes | os.PathLike) or not _LINUX_PATH.match(os.fsdecode(path)):
        return
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals.get("__name__", "").startswith("psutil"):
            return
        frame = frame.f_back
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir"):
        _hide_linux_path(arguments[0])
    elif event == "ctypes.dlsym" and _LINUX_FUNCTION.fullmatch(str(arguments[1])):
        raise AttributeError(f"undefined symbol: {arguments[1]}")


def _without_linux_paths(function: Callable[..., Any]) -> Callable[..., Any]:
    def checked(path: object, **options: Any) -> Any:
        _hide_linux_path(path)
        return function(path, **options)

    for supporting_functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in supporting_functions:
            supporting_functions.add(checked)
    return checked


sys.addaudithook(_audit)
# These two raise no audit event.
os.stat = _without_linux_paths(os.stat)
os.readlink = _without_linux_paths(os.readlink)
