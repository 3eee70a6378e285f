"""A fork server for the sandboxed workers that parse and validate documents, such as experiment definitions.

In the main raftchaos process, `raftchaos.experiments.validation.validator_pool` starts this server as `python -m
raftchaos.peer.validator_process`. Even API callers with read-only access can submit documents, so the workers have no
privileges: they can only compute and respond.
"""

import argparse
import gc
import importlib
import os
import pkgutil
import resource
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Final
from zoneinfo import ZoneInfo, available_timezones

import msgspec

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, TooLarge
from raftchaos.common.schema.json_paths import validate_json_path
from raftchaos.common.schema.safe_regex import validate_regex
from raftchaos.common.subprocesses import sandbox
from raftchaos.common.system import portability
from raftchaos.experiments import scenarios
from raftchaos.experiments.validation.validator_pool import (
    LENGTH_PREFIX_BYTES,
    STATUS_INTERNAL_ERROR,
    STATUS_INVALID,
    STATUS_OK,
)
from raftchaos.faults.plugins import packages

_PRELOADED_PACKAGES: Final = (
    "raftchaos.common.schema",
    "raftchaos.probes.catalog",
    "raftchaos.probes.spec",
    "raftchaos.proxy.catalog",
    "raftchaos.proxy.spec",
    "raftchaos.faults.catalog",
    "raftchaos.faults.parameters",
    "raftchaos.faults.spec",
    "raftchaos.verdicts.results",
    "raftchaos.experiments.spec",
    "raftchaos.experiments.validation",
    "raftchaos.client.messages",
)
"""The packages that declare and validate documents. Workers may need any of their modules."""
_PRELOADED_MODULES: Final = (
    "raftchaos.leader.planning.dry_run",
    "raftchaos.operator.validation",
    "raftchaos.suites.planning.submitted_suite",
    "cronsim",
    "difflib",
    "jinja2.debug",
    "encodings.unicode_escape",
    "encodings.utf_8_sig",
    "encodings.idna",
    "encodings.punycode",
)
"""The other modules that workers need, including those that libraries import on first use."""


def main() -> None:
    """Fork a worker for each connection that the main process passes in, until the main process exits."""
    parser = argparse.ArgumentParser(
        prog="raftchaos.peer.validator_process", description="parses documents for a raftchaos peer"
    )
    parser.add_argument("--socket", required=True, type=int, help="file descriptor of a connected socket")
    control_socket = socket.socket(fileno=parser.parse_args().socket)
    # Do not keep a real-time priority inherited from the main process.
    portability.drop_realtime_priority()
    zones = _preload()
    sandbox.drop_privileges()
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Let the kernel reap the workers.
    while True:
        message, connections, _flags, _address = socket.recv_fds(control_socket, 1, 1)
        if not message:
            del zones  # Until here, this reference has kept the time zones in `ZoneInfo`'s cache.
            return
        if os.fork() == 0:
            control_socket.close()
            _serve(socket.socket(fileno=connections[0]))
        os.close(connections[0])


def _preload() -> list[ZoneInfo]:
    """Load everything that a document may need, because workers cannot open files.

    Returns:
        All time zones. `ZoneInfo` caches them only while they are referenced.
    """
    packages.load()
    for package in map(importlib.import_module, _PRELOADED_PACKAGES):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            importlib.import_module(module.name)
    for name in _PRELOADED_MODULES:
        importlib.import_module(name)
    scenarios.descriptions()  # This loads the bundled scenario files.
    # These two calls only make the validators load what they would otherwise load on first use.
    validate_json_path("$")
    validate_regex("")
    return [ZoneInfo(name) for name in available_timezones()]


def _serve(connection: socket.socket) -> None:
    """Enter the sandbox, answer requests until the connection closes, and exit the process."""
    try:
        if portability.IS_LINUX:  # macOS refuses a limit below the address space that is already reserved.
            resource.setrlimit(resource.RLIMIT_DATA, (limits.VALIDATION_MEMORY_BYTES, limits.VALIDATION_MEMORY_BYTES))
        sandbox.seal()
        with connection, connection.makefile("rb") as stream:
            while length_prefix := stream.read(LENGTH_PREFIX_BYTES):
                function_name, arguments = msgspec.json.decode(stream.read(int.from_bytes(length_prefix)))
                # If the call uses more CPU time than this, SIGPROF kills this worker.
                signal.setitimer(signal.ITIMER_PROF, limits.VALIDATION_CPU_SECONDS)
                response = _call_and_encode(pkgutil.resolve_name(function_name), arguments)
                signal.setitimer(signal.ITIMER_PROF, 0)
                connection.sendall(len(response).to_bytes(LENGTH_PREFIX_BYTES) + response)
    except ConnectionError:  # The main process is no longer waiting for the response.
        pass
    except BaseException:  # noqa: BLE001 - a forked worker must never return into its parent's code
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(0)


def _call_and_encode(function: Callable[..., Any], arguments: Sequence[Any]) -> bytes:
    try:
        # JSON preserves the order of the parameters in a document. The MessagePack encoding that raftchaos normally
        # uses does not.
        response = STATUS_OK + msgspec.json.encode(function(*arguments))
    except RaftchaosError as error:
        response = STATUS_INVALID + msgspec.json.encode(error.problem())
    except Exception:  # noqa: BLE001 - this is a bug, and only the main process can log it
        return STATUS_INTERNAL_ERROR + traceback.format_exc()[-limits.MAX_LOG_LINE_LENGTH :].encode(errors="replace")
    if len(response) <= limits.MAX_COMMAND_BYTES:
        return response
    too_large = TooLarge(f"the document expands to {len(response)} bytes, expected at most {limits.MAX_COMMAND_BYTES}")
    return STATUS_INVALID + msgspec.json.encode(too_large.problem())


if __name__ == "__main__":
    main()
