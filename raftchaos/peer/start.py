"""The entry point of a peer, which locks the data directory and starts the reaper before anything else.

The reaper starts before the rest of the peer's modules are imported, because importing them takes seconds on a slow
machine, and leftover faults should not stay active that long.
"""

import contextlib
import gc
import importlib
import logging
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, UnsupportedFormat
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.unix_socket import find_peer_pid
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.records.files import needs_conversion
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import logs
from raftchaos.common.system.files import is_locked
from raftchaos.faults.journal.mirror import JournalMirror
from raftchaos.faults.reaper.supervisor import restore_journal, start_reaper, start_reaper_for_dead_main
from raftchaos.node.config import TOXIPROXY_TOKEN_VARIABLE, PeerSettings
from raftchaos.node.data_directory import DataDirectory
from raftchaos.node.joining.handover import Handover, send_handover
from raftchaos.peer.conversion.leftover_faults import revert_leftover_faults
from raftchaos.peer.lifecycle.stop_signals import HangupAction, StopSignals, hangup_action
lazy from raftchaos.common.system.clock import SystemClock
lazy from raftchaos.faults.plugins import packages
lazy from raftchaos.peer.event_loop import run
lazy from raftchaos.peer.lifecycle.reload import Invocation, collect_inherited_children
lazy from raftchaos.peer.lifecycle.reload_check import check_settings
lazy from raftchaos.peer.recovery.earlier_release import convert_at_start

JOIN_TOKEN_VARIABLE: Final = "RAFTCHAOS_JOIN_TOKEN"
LOGGER = logging.getLogger(__name__)


def run_peer(
    settings: PeerSettings,
    *,
    config_file: Path | None = None,
    handover: Handover | None = None,
    eager: bool = False,
    usage_lock: UsageLock | None = None,
) -> int:
    """Run a peer until a signal stops it, and return the exit code 0. After a reload, the process starts anew.

    Args:
        config_file: The file from which the settings come, if any.
        handover: What the check of a reload has left for this start.
        eager: Whether an experiment is about to be submitted. If so, the child processes that validate documents and
            run probes start in parallel with the peer instead of on demand.
        usage_lock: The lock of a temporary peer, which also stops when it has no user and no task.

    Raises:
        RaftchaosError: If an error stops the peer.
    """
    on_hangup = hangup_action()
    if on_hangup is HangupAction.RELOAD and usage_lock is not None:  # A temporary peer cannot be reloaded.
        on_hangup = HangupAction.STOP
    with StopSignals(on_hangup).handled() as stop_signals:
        return _run_peer(
            settings, config_file, handover or Handover(), stop_signals, eager=eager, usage_lock=usage_lock
        )


def _run_peer(
    settings: PeerSettings,
    config_file: Path | None,
    handover: Handover,
    stop_signals: StopSignals,
    *,
    eager: bool,
    usage_lock: UsageLock | None,
) -> int:
    original_environment = dict(os.environ)
    # Remove the tokens first, so that no child process inherits them.
    token_text = os.environ.pop(JOIN_TOKEN_VARIABLE, "")
    os.environ.pop(TOXIPROXY_TOKEN_VARIABLE, None)
    spawn.reset_inherited_state()
    logs.set_up(settings.log_level, settings.log_format, settings.name)
    try:
        if needs_conversion(settings.data_dir):
            _convert_directory(settings, token_text)
        try:
            directory = DataDirectory(settings.data_dir)
        except UnsupportedFormat:
            raise  # Do not start a reaper, which would write to the directory.
        except HostEnvironmentError as error:
            with contextlib.suppress(OSError):
                if is_locked(settings.data_dir / "lock") and (pid := find_peer_pid(settings.listen)):
                    error.hint = RunCommand(
                        f"that peer is listening at {settings.listen}; to replace it, stop it first", f"kill {pid}"
                    )
            # A killed peer that is blocked on disk I/O still holds the lock. Its faults must be reverted anyway.
            with contextlib.suppress(OSError):
                start_reaper_for_dead_main(settings.data_dir)
            raise
        try:
            # The undo journal records how to revert each fault. Restore it in case the data directory was emptied.
            try:
                restore_journal(directory.path)
            except (OSError, RaftchaosError) as error:
                LOGGER.warning("could not check the undo journal against its copy: %s", error)
            with contextlib.suppress(OSError):  # If this fails, the peer retries later and reports any error.
                # The reaper immediately reverts the faults that a killed peer left behind.
                start_reaper(directory.path)
            JournalMirror(directory.path).check_readable()
            # Imports create only long-lived objects, so garbage collection would gain little. Pausing it saves a
            # seventh of the import time.
            gc.disable()
            importlib.import_module("raftchaos.peer.event_loop")
            gc.enable()
            collect_inherited_children()
            invocation = Invocation.of_this_process(original_environment, config_file) if usage_lock is None else None
            next_handover = run(
                settings,
                directory,
                token_text,
                stop_signals,
                handover,
                invocation=invocation,
                eager=eager,
                usage_lock=usage_lock,
            )
        finally:
            directory.close()
        if next_handover is not None and invocation is not None:
            invocation.execute(stop_signals, next_handover)
    except RaftchaosError as error:
        if settings.log_format == logs.JSON_FORMAT:  # With other formats, the caller prints the error.
            LOGGER.critical("%s is exiting: %s", settings.name, error)
        raise
    return 0


def _convert_directory(settings: PeerSettings, token_text: str) -> None:
    """Convert the directory of a release before 0.4.0. Its faults are reverted first, even if that then fails."""
    revert_leftover_faults(settings.data_dir)
    convert_at_start(settings, token_text, SystemClock())


def check_reload(settings: PeerSettings, config: Mapping[str, Any] | None, running_peer: tuple[str, str, str]) -> None:
    """Check that this installation can take the place of a running peer, as `reload_check` describes.

    Args:
        config: The content of the configuration file from which the settings come, if there is one.
    """
    # A damaged installation or plugin must fail here, while the running peer can still continue.
    importlib.import_module("raftchaos.peer.event_loop")
    packages.load()
    reservations = check_settings(settings, running_peer)
    send_handover(config, reservations)
    for reservation in reservations:
        reservation.close()
