"""The first steps of a peer, before the rest of it is imported, which takes seconds on a slow machine."""

from __future__ import annotations

import contextlib
import gc
import logging
import os
from typing import Final

from raftchaos import logs
from raftchaos.agent.data_directory import DataDirectory
from raftchaos.config import PeerSettings
from raftchaos.errors import MachineUnusable, RaftchaosError, UnsupportedFormat
from raftchaos.faults.reaper_process import recover, relieve, start_reaper
from raftchaos.files import is_locked
from raftchaos.hints import RunCommand
from raftchaos.identity.local import pid_of
from raftchaos.subprocesses import starting

JOIN_TOKEN: Final = "RAFTCHAOS_JOIN_TOKEN"
LOGGER = logging.getLogger(__name__)


def run_peer(settings: PeerSettings, *, eager: bool = False) -> int:
    """Run a peer until SIGTERM or SIGINT. Returns 0; raises RaftchaosError with what ended it.

    `eager`: an experiment is about to come. The processes that read it and ask its probes start beside the rest of the
    peer, instead of one after the other when they are needed.
    """
    offered = os.environ.pop(JOIN_TOKEN, "")  # first of all: no child process inherits it
    starting.begin()
    logs.set_up(settings.log_level, settings.log_format, settings.name)
    try:
        try:
            directory = DataDirectory(settings.data_dir)
        except UnsupportedFormat:
            raise  # Without starting a reaper, which would write to the directory.
        except MachineUnusable as error:
            with contextlib.suppress(OSError):
                if is_locked(settings.data_dir / "lock") and (pid := pid_of(settings.listen)):
                    error.hint = RunCommand(
                        f"that peer answers at {settings.listen}; to replace it, end it first", f"kill {pid}"
                    )
            with contextlib.suppress(OSError):
                relieve(settings.data_dir)
            raise
        try:
            with contextlib.suppress(OSError, RaftchaosError):
                recover(directory.path)
            with contextlib.suppress(OSError):  # main tries again, and says why there is none
                start_reaper(directory.path)  # it reverts at once the faults that a killed peer left
            gc.disable()  # imported objects stay: collecting garbage among them takes a seventh of the time
            from raftchaos.peer.main import run

            gc.enable()
            run(settings, directory, offered, eager=eager)
        finally:
            directory.close()
    except RaftchaosError as error:
        if settings.log_format == logs.JSON:  # else the caller shows it
            LOGGER.critical("%s ends: %s", settings.name, error)
        raise
    return 0
