"""The peer that `raftchaos run` starts in the background where none runs and none was named, for users with one
machine and no cluster.

It stays when the command ends, since the service is connected to its proxies. Nobody has looked at its settings, which
may have come with somebody else's files: it serves this machine alone, and never becomes part of a cluster.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shlex
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.address import DEFAULT_API, is_loopback, parse_address, parse_ports
from raftchaos.errors import Conflict, MachineUnusable, Refused, Unreachable
from raftchaos.hints import RunCommand
from raftchaos.subprocesses import starting

if TYPE_CHECKING:
    from raftchaos.config import PeerSettings

_TAKEN: Final = frozenset({"name", "label", "listen", "raft-listen", "proxies"})
"""Settings that give nobody more rights, as long as their addresses are loopback."""
_OF_PROXY: Final = frozenset({"name", "listen", "upstream", "certificate", "key", "ca", "tls", "cluster"})
"""The same for the settings of a proxy."""
_SAID: Final = 2_000  # characters of the log in an error
_POLL: Final = 0.02


def peers_or_own(peers: str, files: Sequence[Path], *, why_not: str = "") -> str:
    """The peers to ask: those that were named, else the peer for these files, which is started if it does not run.

    `why_not` says why none may be started for them. Raises RaftchaosError.
    """
    named = click.get_current_context().get_parameter_source("peers") is not click.core.ParameterSource.DEFAULT
    if named or _knows_a_cluster():
        return peers
    from raftchaos.config import peer_settings, read_config
    from raftchaos.files import is_locked
    from raftchaos.identity.local import pid_of, socket_of, was_killed

    config = _config_for(files)
    said = read_config(config) if config is not None else {}
    settings = peer_settings({}, said)
    by_hand = f"`raftchaos peer{f' --config {shlex.quote(str(config))}' if config is not None else ''}`"
    with _alone():
        if _answers(settings.listen):
            if config is not None and socket_of(settings.listen) and not is_locked(settings.data_dir / "lock"):
                raise Conflict(
                    f"the peer at {settings.listen} is not the one of {config}: it belongs to another project, "
                    "or was started with another --name or --data-dir",
                    hint=f"use it all the same with --peer {settings.listen}, write other ports for listen and "
                    f"raft-listen into {config}, or end it: `kill {pid_of(settings.listen) or 'PID'}`",
                )
            if config is not None and socket_of(settings.listen):
                _check_proxies(settings, config)
            return settings.listen
        if was_killed(settings.listen):
            raise Unreachable(f"your peer at {settings.listen} was killed", hint=f"start it again: {by_hand}")
        if why_not:
            raise Unreachable(f"no peer runs, and {why_not}", hint=f"start one: {by_hand}")
        if why := why_by_hand(settings, said):
            raise Refused(f"no peer runs, and {settings.name} {why}", hint=f"start it yourself: {by_hand}")
        _start(settings, config)
    return settings.listen


def _check_proxies(settings: PeerSettings, config: Path) -> None:
    """Two projects may share a name, and so a data directory: the faults of one must not reach the services of the
    other. Raises Conflict if the running peer lacks a proxy of the config file; it may have more, added since."""
    from raftchaos.cli.connection import ask
    from raftchaos.identity.local import pid_of

    running = ask(settings.listen, lambda client: client.proxies())
    there = {(one.name, port, one.upstream) for one in running for port in (0, parse_address(one.listen)[1])}
    wanted = {(name, parse_address(at, any_port=True)[1], upstream) for name, at, upstream, *_ in settings.proxies}
    if not wanted <= there:
        raise Conflict(
            f"the peer at {settings.listen} runs with other proxies than {config}",
            hint=RunCommand("end it before you run this again", f"kill {pid_of(settings.listen) or 'PID'}"),
        )


def _knows_a_cluster() -> bool:
    """Whether a token or a login says which cluster this user means."""
    from raftchaos.cli.contexts import TOKEN_VARIABLE, read_contexts

    return bool(os.environ.get(TOKEN_VARIABLE) or read_contexts())


def _config_for(files: Sequence[Path]) -> Path | None:
    """The settings that `raftchaos init` wrote beside or above the experiments, else those in `chaos`."""
    first = files[0].absolute()
    places = [*([first] if first.is_dir() else []), *first.parents[:2], Path("chaos").absolute()]
    found = (place / "peer.yaml" for place in places)
    config = next((file for file in found if file.is_file() and not starting.changeable(file)), None)
    here = Path.cwd()
    return config.relative_to(here) if config is not None and config.is_relative_to(here) else config


@contextlib.contextmanager
def _alone() -> Iterator[None]:
    """Two commands that begin at once start one peer. Raises MachineUnusable."""
    from raftchaos.files import open_lock
    from raftchaos.identity.local import own_folder

    lock = open_lock(own_folder() / "starting")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def _answers(listen: str) -> bool:
    """Whether anybody listens there: in any case the port is taken."""
    with contextlib.suppress(OSError), socket.create_connection(parse_address(listen), 1):
        return True
    return False


def why_by_hand(settings: PeerSettings, said: Mapping[str, Any]) -> str:
    """Why a peer with these settings, `said` in its config file, starts only where somebody wants it; else empty."""
    from raftchaos.files import is_locked
    from raftchaos.peer.disaster import look

    wider = next((key for key in said if key not in _TAKEN), None)
    if wider is not None:
        return f"has the setting `{wider}`"
    places = {address: parse_address(address, any_port=True)[0] for address in (settings.listen, settings.raft_listen)}
    for proxy in said.get("proxies") or ():
        if wider := next((key for key, value in proxy.items() if value and key not in _OF_PROXY), None):
            return f"lets others on this machine use `{wider}` of its proxy {proxy['name']}"
        places[proxy["listen"]] = parse_address(proxy["listen"], any_port=True)[0]
        if proxy.get("cluster"):
            places[proxy["cluster"]] = parse_ports(proxy["cluster"])[0]
    if wide := next((address for address, host in places.items() if not is_loopback(host)), None):
        return f"listens at {wide}, which other machines may reach"
    if (settings.data_dir / "raft").exists() and not is_locked(settings.data_dir / "lock"):  # else it runs already
        others = look(settings.data_dir).has.members.keys() - {settings.name}
        return f"belongs to a cluster with {', '.join(sorted(others))}" if others else ""
    return ""


def _start(settings: PeerSettings, config: Path | None) -> None:
    """Returns once the peer answers, and says how to end it. Raises MachineUnusable with what it has said."""
    from raftchaos.subprocesses.launch import READY_TIMEOUT, STOP_TIMEOUT, answers

    words = ["-m", "raftchaos.cli.main", "peer", "--for-run", *(("--config", str(config)) if config else ())]
    file = settings.data_dir / "peer.log"
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with file.open("wb") as log:
        process = starting.start(
            starting.python(*words),
            starting.inherited(),
            stdout=log,
            stderr=log,
            start_new_session=True,
            cwd=Path.cwd(),
        )
    try:
        import raftchaos.cli.waiting  # which takes a while, and is needed as soon as the peer answers
        import raftchaos.client  # noqa: F401

        end = time.monotonic() + READY_TIMEOUT
        while not answers(settings.listen, "/readyz"):
            if process.poll() is not None or time.monotonic() > end:
                raise _failure(settings.name, file)
            time.sleep(_POLL)
    except BaseException:  # also Ctrl-C: nobody was told of it yet
        process.terminate()
        with contextlib.suppress(TimeoutExpired):
            process.wait(STOP_TIMEOUT)  # else the next command finds its ports taken
        raise
    ways = ", ".join(f"{name} is at {listen}" for name, listen, *_ in settings.proxies)
    told = f"started a peer in the background{ways and f': {ways}'}. It keeps running; to end it: kill {process.pid}"
    if ways:
        told += "\nthe proxies end with it, so connect your service directly again first"
    if settings.listen != DEFAULT_API:
        told += f"\nother commands, such as `raftchaos halt`, find it with --peer {settings.listen}"
    with contextlib.suppress(OSError):
        print(told, file=sys.stderr, flush=True)


def _failure(name: str, log: Path) -> MachineUnusable:
    """Why a peer did not start: its own sentence, else the end of its log."""
    told = log.read_text(errors="replace")[-_SAID:].strip()
    own = re.search(r"^error: (.+)\Z", told, re.MULTILINE)
    why, hint = (own[1], "") if own else (told, f"to see its log: `cat {shlex.quote(str(log))}`")
    return MachineUnusable(f"the peer {name} did not start: {why}", hint=hint)
