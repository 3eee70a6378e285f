"""The reasons why connections cannot be captured on a machine."""

from enum import StrEnum
from typing import Final


class UnavailableReason(StrEnum):
    """A reason why capture is unavailable."""

    UNSUPPORTED_PLATFORM = "unsupportedPlatform"
    OLD_KERNEL = "oldKernel"
    FILTER_REFUSED = "filterRefused"
    ALREADY_SUPERVISED = "alreadySupervised"
    TRACING_FORBIDDEN = "tracingForbidden"
    PEER_ELSEWHERE = "peerElsewhere"


_DESCRIPTIONS: Final = {
    UnavailableReason.UNSUPPORTED_PLATFORM: "this needs 64-bit Linux on x86-64 or arm64",
    UnavailableReason.OLD_KERNEL: "this needs Linux 5.9 or later",
    UnavailableReason.FILTER_REFUSED: "the kernel or the container does not allow seccomp notifications",
    UnavailableReason.ALREADY_SUPERVISED: "another program, such as `raftchaos exec`, already intercepts system calls",
    UnavailableReason.TRACING_FORBIDDEN: "kernel.yama.ptrace_scope forbids reading the memory of child processes",
    UnavailableReason.PEER_ELSEWHERE: "the peer runs on another machine or in another container",
}


class CaptureUnavailable(Exception):
    """Connections cannot be captured, so the command was not started. The caller may use configured proxies instead."""

    def __init__(self, reason: UnavailableReason) -> None:
        self.reason = reason
        self.message = f"cannot capture connections: {_DESCRIPTIONS[reason]}"
        super().__init__(self.message)
