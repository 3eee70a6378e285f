"""Proxies inside pods, so that faults of proxies need no change of the application.

While such a fault is on, the kernel gives new connections to a port of the pod (TPROXY) to a proxy that listens in the
pod's network and passes them on. The rule holds no longer than the lease, and only while that proxy listens: without it
the connections go to the application as before. Open ones stay where they are, before, during and after the fault.
`pod_calls` has what differs for the connections that a pod opens.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import shutil
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.address import HTTPS, format_address, parse_service
from raftchaos.core.proxied import ProxySpec
from raftchaos.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults import pod_calls
from raftchaos.faults.base import Host
from raftchaos.faults.network import names, nftables, places, rules, undo, where
from raftchaos.faults.network.connections import OF_PROXY
from raftchaos.faults.network.parts import Parts, base
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.putting import put_rules
from raftchaos.faults.pod_calls import Calls
from raftchaos.faults.pod_port_state import PodPort
from raftchaos.faults.recent import Recent
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.identity import pod_certificates
from raftchaos.model.pod_probes import PodProbe
from raftchaos.model.resolved import Pod
from raftchaos.model.runs import ON_PROXY

_MANGLE: Final = -150
"""Priority of the rules: before connections are tracked for NAT of the pod's own."""
_LAPSED: Final = "its rules in nftables have lapsed, or were deleted"
_TRANSPARENT: Final = 19
"""IP_TRANSPARENT of linux/in.h: TPROXY gives connections to no other sockets."""
_TRANSPARENT6: Final = 75
"""IPV6_TRANSPARENT of linux/in6.h."""


@dataclass(slots=True)
class _Rule:
    """What turns the connections of one use."""

    place: Place
    step: Step
    until: float = 0.0
    """The end that the kernel knows; 0 while it is not there for certain."""
    lapsed: bool = False
    """It ended before its fault did."""


class PodPorts:
    """The ports of pods that one type of fault is done to. `host.pod_ports` are those that are open, of all types."""

    def __init__(self, host: Host, fault: str) -> None:
        self._host, self._fault = host, fault
        self._table = rules.table_of(host.owner)
        self._found: Recent[PodPort] = Recent()
        self._rules: dict[tuple[str, str], _Rule] = {}

    def resolve(self, pods: Sequence[Pod], *, spares: bool = True) -> tuple[str, ...]:
        """The targets, `proxy:<pod>.<namespace>:<port>`. `spares`: the faults are to leave the kubelet's probes alone.
        Raises `Refused` and `NotFound`."""
        found = []
        for pod in pods:
            if not pod.ports:
                raise Refused(f"the pod {pod} declares no port for the fault {self._fault}", hint="say it: `port`")
            (place,) = where.places_of(None, [pod])
            for port in pod.ports:
                found.append(_target(pod, str(port)))
                probes = [one for one in pod.probes if spares and one.port == port]
                spared = tuple(one for one in probes if not one.tls)
                self._found[found[-1]] = PodPort(place, port, spares=spared, blind=len(spared) < len(probes))
        return tuple(sorted(found))

    def resolve_calls(self, pods: Sequence[Pod], called: str, *, read: bool) -> tuple[str, ...]:
        """The targets for the calls of pods to `HOST[:PORT]`, `proxy:<pod>.<namespace>:<called>`. `read`: the fault has
        to end their TLS. Raises `Refused` and `NotFound`."""
        host, port, _ = parse_service(HTTPS + called)
        found, addresses = [], []
        with contextlib.suppress(NotFound):  # the pod may know it all the same
            addresses = names.look_up_now([host])
        for pod in pods:
            (place,) = where.places_of(None, [pod])
            files = pod_certificates.read(pod_calls.volume_of(pod), host)
            if read and not files:
                raise Refused(
                    f"the pod {pod} trusts no certificate of raftchaos for {host}, which {self._fault} needs here",
                    hint=f"give it the init container `raftchaos proxy trust {host}` "
                    "(docs/how-to/payment-provider.md), or use a fault of connections, such as latency",
                )
            found.append(_target(pod, f"{host}:{port}".removesuffix(":443")))
            self._found[found[-1]] = PodPort(place, port, calls=Calls(host, addresses, files))
        return tuple(sorted(found))

    def has(self, target: str) -> bool:
        """Whether a target is a port of a pod."""
        return target in self._found

    def spared(self, target: str) -> tuple[PodProbe, ...]:
        """The probes at a target that its faults leave alone."""
        return self._found[target].spares if self.has(target) else ()

    def foretell(self, target: str) -> str | None:
        """What else its faults hit; None if nothing."""
        if self.has(target) and (calls := self._found[target].calls):
            return f"closes idle connections to {calls.host} first, and all new ones to its port at the end"
        if not (self.has(target) and self._found[target].blind):
            return None
        return f"also hits the kubelet's probes at {target.removeprefix(ON_PROXY)}, as they are over TLS"

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Turn no more connections."""
        place = self._found[target].place
        name = rules.name_of(self._fault, key, target)
        step = {"do": "network.rules", "table": self._table, "name": name, "inode": place.inode, "path": place.path}
        self._rules[key, target] = _Rule(place, step)
        if self._found[target].calls:
            step |= {"do": "network.calls", "port": self._found[target].port, "folder": str(self._folder(target))}
        return [step]

    def _folder(self, target: str) -> Path:
        return self._host.data_dir / "faults" / target

    async def open(self, target: str) -> None:
        """Let a proxy listen in the pod. Raises `RaftchaosError`."""
        port = self._host.pod_ports.setdefault(target, self._found[target])
        port.users += 1
        try:
            async with port.turn:
                if port.listener is None:
                    port.listener = await self._listen(target, port)
        except BaseException:
            await self.close(target)
            raise

    async def _listen(self, target: str, port: PodPort) -> socket.socket:
        made: list[socket.socket] = []
        try:
            await blocking(lambda: made.append(_listener(port.place)))  # the caller may be cancelled meanwhile
            await self._host.proxy.add_proxy(await blocking(self._spec, target, port, made[0]), made[0])
        except BaseException:
            for listener in made:
                listener.close()
            raise
        return made[0]

    def _spec(self, target: str, port: PodPort, listener: socket.socket) -> ProxySpec:
        name, address = target.removeprefix(ON_PROXY), format_address(*listener.getsockname()[:2])
        if (calls := port.calls) is None:
            return ProxySpec(name, address, f"localhost:{port.port}", through=True)
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, OF_PROXY)
            files = pod_certificates.keep(calls.files, calls.host, self._folder(target)) if calls.files else ("",) * 3
        except OSError as error:
            raise InjectionFailed(f"no proxy can take the calls of {name}: {error}") from None
        upstream = f"{HTTPS * bool(calls.files)}{calls.host}:{port.port}"
        return ProxySpec(name, address, upstream, *files, through=True, calls_of=f"{port.place.inode}:{port.port}")

    async def turn(self, key: str, target: str, lease_end: float) -> None:
        """Give the proxy the connections that come from now on. Raises `InjectionFailed`."""
        port, rule = self._host.pod_ports[target], self._rules[key, target]
        assert port.listener is not None
        parts = Parts(self._table, str(rule.step["name"]))
        parts.live(rules.comment_of(key, self._fault), lease_end - time.clock_gettime(time.CLOCK_BOOTTIME))
        to = port.listener.getsockname()[1]
        if port.calls:
            pod_calls.add_rules(parts, port.port, to)
        else:
            words = f'meta nfproto @{parts.name("live")} iifname != "lo" tcp dport {port.port} tproxy to :{to}'
            parts.chain("turn", [words], base("filter", "prerouting", _MANGLE))
        older = await pod_calls.older(port.place, port.port) if port.calls else []
        (problem,) = await blocking(put_rules, [(port.place, parts.text())], self._host.inherited)
        if problem is not None:
            raise InjectionFailed(f"the connections of {target} cannot be turned to a proxy: {problem}")
        rule.until = lease_end
        port.turning.add(key)
        if port.calls and port.calls.closing is None:  # it may take longer than an injection
            port.calls.closing = asyncio.create_task(pod_calls.close_older(port.place, port.port, port.calls, older))

    async def turn_back(self, key: str, target: str) -> None:
        """Turn no more connections. Raises `RevertFailed`."""
        port, rule = self._host.pod_ports[target], self._rules[key, target]
        rule.until = 0.0
        port.turning.discard(key)
        await blocking(undo.stop_turning if port.calls else undo.delete_use, rule.step)

    async def finish(self, key: str, target: str) -> dict[str, int]:
        """After `turn_back`, once the fault holds nothing back: end what depends on the rules. Returns `effects`, with
        what that did. Raises `RevertFailed`."""
        port, found = self._host.pod_ports[target], self.effects(target)
        if port.calls:
            if not port.turning and port.calls.closing is not None:
                port.calls.closing.cancel()
                port.calls.closing = None
            beside = (one for one in self._host.pod_ports.values() if one.calls and one.turning)
            if (port.place.inode, port.port) not in {(one.place.inode, one.port) for one in beside}:
                found |= await pod_calls.close_turned(port.place, port.port)
            await blocking(undo.delete_use, self._rules[key, target].step)
        return found

    def effects(self, target: str) -> dict[str, int]:
        """What became of the connections that a pod had opened before."""
        port = self._host.pod_ports.get(target)
        return {name: count for name, count in port.calls.counts.items() if count} if port and port.calls else {}

    async def close(self, target: str) -> None:
        """End the proxy if no fault is left on it. Its connections continue. Raises `RaftchaosError`."""
        port = self._host.pod_ports.get(target)
        if port is None:
            return
        port.users -= 1
        async with port.turn:
            if port.users == 0 and port.listener is not None:
                await self._host.proxy.remove_proxy(target.removeprefix(ON_PROXY))
                port.listener.close()
                port.listener = None
            if port.users == 0 and port.calls:
                await blocking(partial(shutil.rmtree, self._folder(target), ignore_errors=True))
            if port.users == 0:  # none has come meanwhile
                self._host.pod_ports.pop(target, None)

    async def renew(self, lease_end: float) -> None:
        """Extend the rules. Those that are gone stay so. Raises `InjectionFailed` once the others are extended."""
        problem = None
        for rule in list(self._rules.values()):
            left = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
            if rule.until and left > 0 and rules.to_renew(rule.until, lease_end):
                renewal = partial(nftables.renew, self._table, [str(rule.step["name"])], left)
                try:
                    with contextlib.suppress(PlaceGone):  # a pod that has ended needs none
                        rule.lapsed = bool(await blocking(places.inside, rule.place, renewal)) and rule.until > 0
                except CommandFailed as error:
                    problem = str(error)
                    continue
                if rule.until:
                    rule.until = lease_end
        if problem is not None:
            raise InjectionFailed(f"the lease of the rules cannot be extended: {problem}")

    def lost(self) -> dict[tuple[str, str], str]:
        """The uses whose rules are gone, and why."""
        return {use: _LAPSED for use, rule in self._rules.items() if rule.lapsed}

    def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._rules.pop((key, target), None)


def _target(pod: Pod, port: str) -> str:
    """A name for a proxy. What does not fit is left out, and a digest tells it from others: who could name his pod
    so that it gets the name of another would have his faults put on that one's proxy."""
    name = f"{pod.name}.{pod.namespace}:{port}"
    if len(name) > limits.PROXY_NAME:
        digest = hashlib.sha256(name.encode()).hexdigest()[:16]
        name = f"{digest}.{name[len(digest) + 1 - limits.PROXY_NAME :]}"
    return ON_PROXY + name


def _listener(place: Place) -> socket.socket:
    """A socket that listens in the network of a pod and may take what was sent to others. Raises `NotFound`."""
    try:
        return places.inside(place, _listening)
    except PlaceGone as error:
        raise NotFound(str(error)) from None
    except (CommandFailed, OSError) as error:
        raise InjectionFailed(f"no proxy can listen in the pod: {error}") from None


def _listening() -> socket.socket:
    family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_IP, _TRANSPARENT, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            sock.setsockopt(socket.IPPROTO_IPV6, _TRANSPARENT6, 1)
        sock.bind(("", 0))
        sock.listen(limits.PROXY_BACKLOG)
        sock.setblocking(False)
    except OSError:
        sock.close()
        raise
    return sock
