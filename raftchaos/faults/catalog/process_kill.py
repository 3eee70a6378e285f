"""The `process_kill` fault: selected processes receive a signal, SIGKILL by default."""

from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Shorthand, Validator
from raftchaos.common.schema.fault_type import EveryParameter
from raftchaos.common.schema.violations import InvalidValue, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import RequiredProcessSelection

SIGNALS: Final = (
    "SIGHUP",
    "SIGINT",
    "SIGQUIT",
    "SIGILL",
    "SIGTRAP",
    "SIGABRT",
    "SIGBUS",
    "SIGFPE",
    "SIGKILL",
    "SIGUSR1",
    "SIGSEGV",
    "SIGUSR2",
    "SIGPIPE",
    "SIGALRM",
    "SIGTERM",
    "SIGSTKFLT",
    "SIGCHLD",
    "SIGCONT",
    "SIGURG",
    "SIGXCPU",
    "SIGXFSZ",
    "SIGVTALRM",
    "SIGPROF",
    "SIGWINCH",
    "SIGIO",
    "SIGPWR",
    "SIGSYS",
)
"""The signals in signal(7), except those that suspend a process, because nothing would resume it afterward."""
_STOP_SIGNALS: Final = ("SIGSTOP", "SIGTSTP", "SIGTTIN", "SIGTTOU")


def _add_sig_prefix(name: Any) -> Any:
    return name if not isinstance(name, str) or name.startswith("SIG") else f"SIG{name}"


def _validate_signal(name: str) -> Violation | None:
    if name in _STOP_SIGNALS:
        return InvalidValue(
            "a signal that does not suspend the process; to suspend and resume it, use the fault process_pause"
        )
    return None if name in SIGNALS else InvalidValue("the name of a signal, such as SIGTERM or HUP")


class ProcessKillParameters(RequiredProcessSelection):
    """Sends a signal to processes, once or repeatedly."""

    signal: Annotated[
        str,
        Shorthand(_add_sig_prefix),
        Validator(_validate_signal),
        "The signal's name, with or without SIG; default SIGKILL.",
    ] = "SIGKILL"
    count: Annotated[
        Annotated[int, Meta(ge=1, le=limits.MAX_RUN_TARGETS)] | None,
        "Number of matching processes to signal each time, chosen at random using the task's seed; if omitted, all.",
    ] = None
    every: EveryParameter = None


FAULT = HostFaultType(
    type="process_kill",
    implementation="raftchaos.faults.process.process_kill",
    kind="oneShot",
    parameters=ProcessKillParameters,
    summary="processes are sent a signal, once or repeatedly",
    symptom="down",
    revert_seconds=0.5,
    activity_phrase="when sending the signal",
    example={"name": "checkout*"},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory"}),
    stays_in_pods=True,
)
