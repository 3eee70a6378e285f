"""Programs that break something, as experiments of other tools start them."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, takewhile
from signal import Signals
from typing import Any, Final

from raftchaos.api.toxiproxy.errors import node_name
from raftchaos.errors import UsageError
from raftchaos.imports.experiment import Fault, hosts, ports
from raftchaos.imports.foreign import Part
from raftchaos.imports.pods import labels_of, selected
from raftchaos.imports.shell import SHELLS
from raftchaos.imports.toxiproxy import closed, fault_of
from raftchaos.imports.units import bandwidth, number, seconds, size, whole

USUAL_RATE: Final = 10
"""Requests a second of a load that says no rate."""

_SENDER: Final = re.compile(r"(?:^|[\s/|])(?:ab|fortio|hey|locust|oha|siege|vegeta|wrk2?)\s")
_URL: Final = re.compile(r"https?://[^\s\"'|]+")
_RATE: Final = re.compile(r"\s--?(?:rate|qps|q|R)[= ]?(\d+)")

_SIGNAL: Final = re.compile(r"-(?:\d+|[A-Z][A-Z\d]+)")
_KILL_FLAGS: Final = ("-f", "--full", "-x", "--exact", "-e", "--echo", "-q", "-w")
"""Options of pkill and killall that select no other processes."""

_NEXT: Final = re.compile(r"[;&|]+|\d?>.*")
"""Where a shell ends the first command."""

_STRESS_FLAGS: Final = ("--metrics", "--metrics-brief", "--verify", "-v", "--verbose", "-q", "--quiet", "--vm-keep")
"""Options of stress that change no load."""

_RULE_ADDED: Final = ("-A", "-I", "--append", "--insert")
_RULE_GONE: Final = ("-D", "-F", "--delete", "--flush")

_FOUND: Final = re.compile(r"(?:\$\(|`)(?:sudo )?(cat|pgrep|pidof) ([^)`|]+)")
"""Processes by their PID file or their name."""


@dataclass(frozen=True, slots=True)
class Action:
    """What an activity does to the system."""

    faults: list[Fault] = field(default_factory=list)
    where: Mapping[str, Any] = field(default_factory=dict)
    seconds: float | None = None
    """How long it lasts by itself; None: until another one ends it."""
    key: str = ""
    """By what another one ends it."""
    ends: str = ""
    """The key of what it ends."""
    waits: bool = True
    """Whether the next activity begins when it has ended, and not at once."""
    request: Mapping[str, Any] = field(default_factory=dict)
    """What it sends, as a hook says it."""
    wait: float = 0.0
    """It only takes time."""
    load: Mapping[str, Any] = field(default_factory=dict)
    """Requests that it sends again and again, as `load` says them."""
    told: str = ""
    """What the reader should know about it."""
    unread: Sequence[str] = ()
    """Words of its command line that nothing here stands for."""

    def reported(self, part: Part) -> Action:
        """The same, after its remarks are made about this part."""
        if self.told:
            part.decide(self.told)
        if self.unread:
            part.leave_out(f"of the command, {' '.join(self.unread)[:80]!r} is not carried over")
        return self

    def stops(self, key: str) -> bool:
        """Whether it ends what has this key, or a key that begins with the same words."""
        return self.ends == "*" or (self.ends != "" and f"{key} ".startswith(f"{self.ends} "))


def done_by(words: Sequence[str]) -> Action | None:
    """What a command line does; None if it is not known."""
    text = " ".join(words)
    if _SENDER.search(text) and (url := _URL.search(text)):
        rate = _RATE.search(text)
        load = {"url": url[0], "requestsPerSecond": int(rate[1]) if rate else USUAL_RATE}
        return Action(load=load, told="of the command only the URL and the rate are carried over")
    while words and (words[0] in ("sudo", "time") or "=" in words[0]):
        words = words[1:]
    if len(words) >= 3 and words[0].rpartition("/")[2] in SHELLS and words[1].endswith("c"):
        words = words[2].split()
    if not words:
        return None
    read = _COMMANDS.get(words[0].rpartition("/")[2])
    words = re.sub(r"(?<=\S);(?=\0|$)", "\0;", "\0".join(words)).split("\0")
    first = list(takewhile(lambda word: not _NEXT.fullmatch(word), words[1:]))
    try:
        done = read(first[:]) if read is not None else None
        return done and replace(done, unread=[*done.unread, *words[1 + len(first) :]])
    except (LookupError, StopIteration, ValueError, UsageError):  # a word is missing or unknown, or is no number
        return None


def _options(words: list[str], *flags: str) -> tuple[dict[str, str], list[str]]:
    """The options with their values, `flags` being those without one, and the other words."""
    options: dict[str, str] = {}
    rest: list[str] = []
    words = [part for word in words for part in (word.split("=", 1) if word.startswith("--") else [word])]
    while words:
        word = words.pop(0)
        if not word.startswith("-") or len(word) == 1:
            rest.append(word)
        elif word in flags:
            options[word] = ""
        else:
            options[word] = words.pop(0) if words else ""
    return options, rest


def _unread(options: Mapping[str, str], *read: str) -> list[str]:
    """All other options, with their values."""
    return [f"{name} {value}".strip() for name, value in options.items() if name not in read]


def _sleep(words: list[str]) -> Action | None:
    time = seconds(words[0])
    return None if time is None else Action(wait=time, unread=words[1:])


def _stress(words: list[str], *, workers_share: bool = True) -> Action | None:
    """stress-ng, whose workers share the memory that is said; each worker of the older `stress` takes all of it."""
    options, rest = _options(words, *_STRESS_FLAGS)
    faults: list[Fault] = []
    for short, long in (("-c", "--cpu"), ("-m", "--vm"), ("-t", "--timeout"), ("-d", "--hdd"), ("-l", "--cpu-load")):
        if short in options:
            options[long] = options.pop(short)
    if "--cpu" in options:
        load = number(options.get("--cpu-load", "100")) or 100
        workers = number(options["--cpu"])
        faults.append(("cpu_load", {**({"workers": workers} if workers else {}), "percent": load}))
    if "--vm" in options:
        said = options.get("--vm-bytes", "256M")
        held = (size(said, binary=True) or 0) * (1 if workers_share else int(number(options["--vm"]) or 1))
        faults.append(("memory_pressure", {"percent": number(said[:-1])} if said.endswith("%") else {"bytes": held}))
    if "--hdd" in options:
        faults.append(("disk_io_load", {"path": "/tmp", "workers": number(options["--hdd"]) or 1}))
    unread = [
        *_unread(options, *_STRESS_FLAGS, "--cpu", "--cpu-load", "--vm", "--vm-bytes", "--hdd", "--timeout"),
        *rest,
    ]
    return Action(faults, seconds=seconds(options.get("--timeout")), key="stress", unread=unread) if faults else None


def _kill(words: list[str]) -> Action | None:
    signals = [word[1:] for word in words if _SIGNAL.fullmatch(word)]
    options, rest = _options([word for word in words if not _SIGNAL.fullmatch(word)], *_KILL_FLAGS)
    signals += filter(None, map(options.get, ("-s", "--signal")))
    if options.keys() - {*_KILL_FLAGS, "-F", "--pidfile", "-s", "--signal"}:
        return None  # only some of the processes: those of a user, the newest one
    said = signals[0].upper().removeprefix("SIG") if signals else "TERM"
    signal = Signals(int(said)) if said.isdecimal() else Signals[f"SIG{said}"]
    if file := options.get("-F") or options.get("--pidfile"):
        who = [{"pidFile": file}]
    elif rest[0] in ("stress", "stress-ng"):
        return Action(ends="stress")
    else:
        who = [{"commandLine": f"*{one}*"} if options.keys() & {"-f", "--full"} else {"name": one} for one in rest]
    if signal == Signals.SIGSTOP:
        return Action([("process_pause", dict(one)) for one in who], key=f"stopped {who}")
    if signal == Signals.SIGCONT:
        return Action(ends=f"stopped {who}")
    return Action([("process_kill", {**one, "signal": signal.name}) for one in who], seconds=1)


def _kill_found(words: list[str]) -> Action | None:
    """`kill` of the processes that a command in it finds."""
    found = _FOUND.search(" ".join(words))
    if found is None:
        return None
    signals = [word for word in words if word.startswith("-") and word not in found[0].split()]
    return _kill([*signals, *(["-F"] if found[1] == "cat" else []), *found[2].split()])


def _toxiproxy(words: list[str]) -> Action | None:
    """toxiproxy-cli, also with its options after the name of the proxy."""
    verb, *rest = words[1:] if words[0] in ("toxic", "toxics", "t") else words
    said = [pair.partition("=") for option, pair in pairwise(rest) if option in ("-a", "--attribute")]
    options, names = _options(rest, "-u", "--upstream", "-d", "--downstream")
    proxy = node_name(names[0])
    stream = "upstream" if options.keys() & {"-u", "--upstream"} else "downstream"
    type_ = options.get("-t") or options.get("--type") or ""
    name = options.get("-n") or options.get("--toxicName") or f"{type_}_{stream}"
    if verb == "toggle":
        return Action(closed(proxy), key=proxy, ends=proxy)
    if verb in ("remove", "delete", "r", "d"):
        return Action(ends=f"{proxy}/{name}")
    toxic = {"type": type_, "stream": stream, "attributes": {name: value for name, _, value in said}}
    share = number(options.get("--tox") or options.get("--toxicity"))
    faults = fault_of({**toxic, "toxicity": 1 if share is None else share}, proxy)
    read = "-u --upstream -d --downstream -t --type -n --toxicName --tox --toxicity -a --attribute"
    return Action(faults, key=f"{proxy}/{name}", unread=_unread(options, *read.split()))


def _systemctl(words: list[str]) -> Action | None:
    verb, unit = [word for word in words if not word.startswith("-")][:2]
    unread = [word for word in words if word not in (verb, unit)]
    unit = unit if "." in unit else f"{unit}.service"
    if verb == "restart":
        return Action([("process_restart", {"unit": unit})], seconds=1, unread=unread)
    name, key = unit.removesuffix(".service"), f"unit {unit}"
    if verb in ("stop", "kill"):
        told = f"the processes called {name} are paused, and continue afterwards"
        return Action([("process_pause", {"name": name})], key=key, told=told, unread=unread)
    return Action(ends=key) if verb == "start" else None


def _service(words: list[str]) -> Action | None:
    return _systemctl([words[1], words[0], *words[2:]])


def _docker(words: list[str]) -> Action | None:
    options, rest = _options(words, "-d", "--detach")
    unread = _unread(options)
    verb, *names = rest[1:] if rest[0] in ("compose", "container") else rest
    key = f"docker {names[0]}"
    if verb == "restart":
        killed: list[Fault] = [("process_kill", {"container": name, "signal": "SIGTERM"}) for name in names]
        return Action(killed, seconds=1, told="its restart policy must start it again", unread=unread)
    if verb in ("pause", "stop", "kill"):  # what has ended could not continue afterwards
        told = "" if verb == "pause" else "the container is paused, and continues afterwards"
        return Action([("process_pause", {"container": name}) for name in names], key=key, told=told, unread=unread)
    return Action(ends=key) if verb in ("unpause", "start", "up") else None


def _kubectl(words: list[str]) -> Action | None:
    options, rest = _options(words, "--force", "--all", "--ignore-daemonsets", "--delete-emptydir-data")
    namespace = options.get("-n") or options.get("--namespace") or "default"
    labels = options.get("-l") or options.get("--selector") or ""
    if rest[:1] == ["delete"] and rest[1] in ("pod", "pods", "po") and (labels_of(labels) or rest[2:]):
        grace = number(options.get("--grace-period", "0" if "--force" in options else ""))
        killed: list[Fault] = [("pod_kill", {} if grace is None or grace < 0 else {"graceSeconds": grace})]
        unread = _unread(options, "-n", "--namespace", "-l", "--selector", "--grace-period", "--force")
        by_name = {"targetPods": {"namespace": namespace, "names": rest[2:]}}
        where = by_name if rest[2:] else selected(None, labels, namespace, percent=100)
        return Action(killed, where, seconds=1, unread=unread)
    node = {"targetNodes": {"names": rest[1:2]}}
    if rest[:1] in (["drain"], ["cordon"]):
        return Action(
            [(f"node_{rest[0]}", {})], node, key=f"node {rest[1]}", unread=_unread(options, "--ignore-daemonsets")
        )
    return Action(ends=f"node {rest[1]}") if rest[:1] == ["uncordon"] else None


def _tc(words: list[str]) -> Action | None:
    device = words[words.index("dev") + 1]
    if words[1] in ("del", "delete"):
        return Action(ends=f"tc {device}")
    if "parent" in words:
        return None  # only what filters choose
    said = words[words.index("tbf" if "tbf" in words else "netem") + 1 :]
    delay: dict[str, Any] = {}
    faults: list[Fault] = []
    unread: list[str] = []
    while said:
        word = said.pop(0)
        if word == "delay":
            delay["delayMs"] = whole(1000 * (seconds(said.pop(0)) or 0))
            if said and seconds(said[0]) is not None:
                delay["jitterMs"] = whole(1000 * (seconds(said.pop(0)) or 0))
        elif word in ("duplicate", "corrupt", "reorder"):
            delay[f"{word}Percent"] = number(said.pop(0).removesuffix("%"))
        elif word == "rate":
            limit = {"interface": device, "kilobytesPerSecond": bandwidth(said.pop(0)), "direction": "outgoing"}
            faults.append(("network_bandwidth", limit))
        elif word == "loss":
            said = said[said[0] == "random" :]
            share = number(said.pop(0).removesuffix("%"))
            faults.append(("packet_loss", {"interface": device, "percent": share, "direction": "outgoing"}))
        else:
            unread.append(word)
    if delay:
        faults.insert(0, ("network_delay", {"interface": device, "delayMs": 0, **delay}))
    return Action(faults, key=f"tc {device}", unread=unread) if faults else None


def _iptables(words: list[str]) -> Action | None:
    verb = next(index for index, word in enumerate(words) if word in (*_RULE_ADDED, *_RULE_GONE))
    chain = words[verb + 1 : verb + 2]
    options, rest = _options([*words[:verb], *words[verb + 2 :]], "-w")
    options = {name: value for name, value in options.items() if name not in ("-m", "-w", "--comment")}
    key = " ".join(["iptables", *chain, *(f"{name} {value}" for name, value in sorted(options.items()))])
    if words[verb] in _RULE_GONE:
        return Action(ends=key)
    incoming = {"INPUT": True, "OUTPUT": False}[chain[0]]
    host, device, far, near = ("-s", "-i", "--sport", "--dport") if incoming else ("-d", "-o", "--dport", "--sport")
    names = {device: "interface", "-p": "protocol", far: "ports", near: "localPorts"}
    names |= {f"{far}s": "ports", f"{near}s": "localPorts"}
    if options.keys() - {"-j", "--reject-with", host, *names} or any(not word.isdecimal() for word in rest):
        return None  # it says more about the packets: without that, others would be dropped, too
    type_ = {"DROP": "partition", "REJECT": "packet_reject"}[options["-j"]]
    parameters: dict[str, Any] = hosts([options[host]] if host in options else [])
    for name, ours in names.items():
        if value := options.get(name):
            parameters[ours] = ports(value.split(",")) if "port" in name else value
    if type_ == "partition":
        parameters["direction"] = "incoming" if incoming else "outgoing"
    return Action([(type_, parameters)], key=key)


_COMMANDS: Final[dict[str, Callable[[list[str]], Action | None]]] = {
    "sleep": _sleep,
    "stress": lambda words: _stress(words, workers_share=False),
    "stress-ng": _stress,
    "pkill": _kill,
    "killall": _kill,
    "kill": _kill_found,
    "toxiproxy-cli": _toxiproxy,
    "systemctl": _systemctl,
    "service": _service,
    "docker": _docker,
    "docker-compose": _docker,
    "podman": _docker,
    "kubectl": _kubectl,
    "tc": _tc,
    "iptables": _iptables,
}
