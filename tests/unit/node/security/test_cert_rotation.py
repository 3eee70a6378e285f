"""Tests of `CertificateManager`: certificate renewal, distribution of CA keys, and logging of failures."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftchaos.api.views import exposed_ca_key
from raftchaos.client.messages.cluster import ExposedCaKey
from raftchaos.cluster.state.ca_rotation import may_have_ca_key
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.commands import (
    Command,
    NodeFailed,
    RegisterNode,
    RemoveNode,
    ReportIdentity,
    TrustAuthority,
    encode,
)
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem, create_csr, new_key
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from raftchaos.node.security.cert_rotation import (
    CaKeyErasure,
    CaKeyRequest,
    CaKeyResponse,
    CertificateManager,
    CertificateRequest,
    CertificateResponse,
)
from raftchaos.node.security.identity import PeerIdentity
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.tls.peer_identities import CLUSTER, FakeWallClock, certify, founder, join_cluster, peer
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_clock")

RENEWAL_DUE_SECONDS = 4 * 24 * 3600.0


class LossyReplica(InMemoryReplica):
    """A replica that drops the messages whose types are in `dropped_types`."""

    def __init__(self, name: str, machine: ReplicatedState, network: InMemoryNetwork, *, voter: bool) -> None:
        super().__init__(name, machine, network, voter=voter)
        self.dropped_types: set[str] = set()
        self.sent: list[str] = []

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        self.sent.append(message["type"])
        return message["type"] not in self.dropped_types and super().send(peer, message)


class TwoPeers:
    """The founder a and the joined peer b, which is a voter if `voters` names it."""

    def __init__(self, folder: Path, *, voters: str) -> None:
        self.clock = FakeWallClock()
        self.network = InMemoryNetwork()
        self.namesakes: set[str] = set()
        """The names under which another data directory than the registered one is connected."""
        self.identities = {"a": founder(folder, clock=self.clock), "b": peer(folder, "b", self.clock)}
        join_cluster(self.identities["a"], self.identities["b"])
        self.machines = {name: ReplicatedState() for name in "ab"}
        self.logs = {name: LossyReplica(name, self.machines[name], self.network, voter=name in voters) for name in "ab"}
        self.managers = {name: self._make_manager(name) for name in "ab"}

    def _make_manager(self, name: str) -> CertificateManager:
        log = self.logs[name]
        machine = self.machines[name]
        directory = self.identities[name].directory_id
        clock = LogClock(self.clock, machine)
        context = PeerContext(name, 1, directory, log=log, machine=machine, clock=clock)
        return CertificateManager(self.identities[name], context, is_node=lambda sender: sender not in self.namesakes)

    @property
    def state(self) -> ClusterState:
        return self.machines["a"].state

    async def write(self, command: Command) -> None:
        outcome = await self.logs["a"].propose(f"test-{len(self.network.log)}", encode(command))
        assert outcome.result["ok"], outcome

    @asynccontextmanager
    async def running(self, *names: str) -> AsyncIterator[None]:
        """Run the managers of these peers, and yield once the cluster knows their certificates."""
        for name in "ab":
            await self.write(RegisterNode(name, 1, self.identities[name].directory_id, "", ""))
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self.managers[name].run()) for name in names]
            await until(lambda: len(self.state.access.identities) == len(names))
            yield
            for task in tasks:
                assert not task.done()
                task.cancel()


def serial(identity: PeerIdentity) -> int:
    return identity.certificate.serial_number


async def propose_new_ca(cluster: TwoPeers) -> CertificateAuthority:
    """Propose a new CA whose key only a has."""
    authority = CertificateAuthority.create(CLUSTER)
    cluster.identities["a"].folder.write_authority(authority)
    await cluster.write(TrustAuthority(authority.fingerprint, certificate_to_pem(authority.certificate).decode()))
    return authority


async def test_an_earlier_holder_of_a_voters_name_gets_neither_the_key_nor_a_certificate(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    cluster.namesakes.add("b")
    requests = cluster.logs["b"].sent
    async with cluster.running("a", "b"):
        cluster.clock.now += RENEWAL_DUE_SECONDS
        await until(lambda: min(requests.count(kind.__name__) for kind in (CaKeyRequest, CertificateRequest)) > 1)
        assert not {CaKeyResponse.__name__, CertificateResponse.__name__} & set(cluster.logs["a"].sent)


async def test_late_and_foreign_certificates_are_not_taken(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="a")
    first = cluster.identities["a"]
    second = cluster.identities["b"]
    log = cluster.logs["b"]
    foreign = certify(first, second, request=create_csr(new_key(), "b").decode())
    async with cluster.running("a", "b"):
        before = serial(second)
        cluster.logs["a"].dropped_types.add(CertificateResponse.__name__)
        cluster.clock.now += RENEWAL_DUE_SECONDS
        await until(lambda: CertificateRequest.__name__ in log.sent)
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": foreign})
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": "nonsense"})
        assert serial(second) == before
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": certify(first, second)})
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": foreign})
        await until(lambda: serial(second) != before)
        installed = second.folder.peer_file.read_bytes()
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": foreign})
        log._deliver("a", {"type": CertificateResponse.__name__, "chain": certify(first, second)})
        await asyncio.sleep(0.3)
        assert second.folder.peer_file.read_bytes() == installed


async def test_a_new_ca_signs_only_when_each_voter_has_its_key(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    second = cluster.identities["b"]
    async with cluster.running("a", "b"):
        await until(
            lambda: second.ca_with_key() is not None and cluster.state.access.identities["b"].trusted_fingerprints
        )
        cluster.logs["a"].dropped_types.add(CaKeyResponse.__name__)
        new = await propose_new_ca(cluster)
        await until(lambda: new.certificate in second.folder.authorities())
        await until(lambda: new.fingerprint in cluster.state.access.identities["a"].trusted_fingerprints)
        await asyncio.sleep(1.0)
        assert cluster.state.access.signer != new.fingerprint
        cluster.logs["a"].dropped_types.clear()
        await until(lambda: list(cluster.state.access.authorities) == [new.fingerprint])
        assert second.ca_with_key(new.fingerprint) is not None
        assert second.fingerprint == new.fingerprint


async def test_a_state_that_is_older_than_the_disk_changes_nothing_on_it(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    first = cluster.identities["a"]
    async with cluster.running("a", "b"):
        pass
    old = first.ca_with_key()
    new = CertificateAuthority.create(CLUSTER)
    assert old is not None
    first.folder.write_authorities([old.certificate, new.certificate])
    first.folder.write_authority(new)
    first.folder.write_authority(CertificateAuthority.create(CLUSTER))  # This CA was never adopted.
    first.reload()
    cluster.network.partition(["a"], ["b"])
    manager_task = asyncio.create_task(cluster.managers["a"].run())
    before = serial(first)
    cluster.clock.now += RENEWAL_DUE_SECONDS
    # The certificate is still renewed, by the CA that the others trust.
    await until(lambda: serial(first) != before)
    assert first.fingerprint == old.fingerprint
    assert first.folder.authorities() == [old.certificate, new.certificate]
    assert first.ca_with_key(new.fingerprint) is not None
    cluster.network.heal()
    await until(lambda: first.folder.authorities() == [old.certificate])
    await until(lambda: len(list(first.folder.path.glob("authority-*.key"))) == 1)
    manager_task.cancel()
    await asyncio.wait([manager_task])


async def test_a_failing_renewal_is_logged_once_per_error_and_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = TwoPeers(tmp_path, voters="a")
    first = cluster.identities["a"]
    failures: list[Exception] = []

    def fail(authority: CertificateAuthority) -> None:
        failures.append(OSError("no space left") if len(failures) < 3 else ValueError("a defect"))
        raise failures[-1]

    async with cluster.running("a"):
        with monkeypatch.context() as patch, caplog.at_level(logging.WARNING):
            patch.setattr(first, "renew", fail)
            before = serial(first)
            cluster.clock.now += RENEWAL_DUE_SECONDS
            await until(lambda: len(failures) >= 5)
        records = [record for record in caplog.records if record.name == "raftchaos.node.security.cert_rotation"]
        assert [record.getMessage().rpartition(": ")[2] for record in records] == ["no space left", "a defect"]
        assert [record.exc_info is not None for record in records] == [False, True]
        await until(lambda: serial(first) != before)


async def remove_voter_with_key(cluster: TwoPeers) -> None:
    await cluster.write(RegisterNode("c", 1, "c" * 32, "", ""))
    await cluster.write(RemoveNode("c", exposes_ca_key=True))


async def test_an_exposed_ca_is_replaced_by_a_cross_signed_one(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    async with cluster.running("a", "b"):
        (old,) = cluster.identities["b"].folder.authorities()
        old_fingerprint = cluster.state.access.signer
        await remove_voter_with_key(cluster)
        assert exposed_ca_key(cluster.state.access) == ExposedCaKey("c", needs_rotation=False)
        await until(lambda: old_fingerprint not in cluster.state.access.authorities)
        for identity in cluster.identities.values():
            await until(lambda identity=identity: identity.folder.retired_authorities() == [old])
            assert identity.fingerprint == cluster.state.access.signer
            assert len(list(identity.folder.path.glob("authority-*.key"))) == 1
        assert exposed_ca_key(cluster.state.access) is None


async def test_the_replacement_waits_for_a_silent_node_only_until_it_has_failed(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="a")
    async with cluster.running("a"):
        old = cluster.state.access.signer
        await cluster.write(ReportIdentity("b", 1, [old], old, cluster.identities["b"].key_hash, False))
        await remove_voter_with_key(cluster)
        await until(lambda: len(cluster.state.access.authorities) == 2)
        await asyncio.sleep(3.0)
        assert cluster.state.access.signer == old
        await cluster.write(NodeFailed(cluster.logs["a"].status().term, "b", 1))
        await until(lambda: old not in cluster.state.access.authorities)


async def test_a_successor_whose_key_was_lost_is_replaced(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    async with cluster.running("a", "b"):
        old = cluster.identities["a"].ca_with_key()
    assert old is not None
    lost = old.create_successor()
    await remove_voter_with_key(cluster)
    pem = certificate_to_pem(lost.certificate).decode()
    await cluster.write(TrustAuthority(lost.fingerprint, pem, cross_signer=old.fingerprint))
    async with cluster.running("a", "b"):
        await until(lambda: not {old.fingerprint, lost.fingerprint} & cluster.state.access.authorities.keys())


async def test_a_ca_that_cannot_cross_sign_is_left_to_the_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(CertificateAuthority, "create", partial(CertificateAuthority.create, cross_signings=0))
        cluster = TwoPeers(tmp_path, voters="ab")
    async with cluster.running("a", "b"):
        await remove_voter_with_key(cluster)
        await asyncio.sleep(3.0)
        assert exposed_ca_key(cluster.state.access) == ExposedCaKey("c", needs_rotation=True)
        new = await propose_new_ca(cluster)
        await until(lambda: list(cluster.state.access.authorities) == [new.fingerprint])
        assert exposed_ca_key(cluster.state.access) is None


async def test_a_users_rotation_may_follow_an_automatic_one_at_once_and_keeps_no_earlier_ca(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="a")
    async with cluster.running("a", "b"):
        old = cluster.state.access.signer
        cluster.logs["a"].dropped_types.add(CertificateResponse.__name__)
        await remove_voter_with_key(cluster)
        await until(lambda: cluster.state.access.signer != old)
        new = await propose_new_ca(cluster)
        cluster.logs["a"].dropped_types.clear()
        cluster.clock.now += RENEWAL_DUE_SECONDS
        await until(lambda: list(cluster.state.access.authorities) == [new.fingerprint])
        assert not cluster.identities["b"].folder.retired_authorities()


async def test_removing_the_voter_that_delays_a_users_rotation_does_not_cancel_it(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    async with cluster.running("a", "b"):
        old = cluster.state.access.signer
        await cluster.write(RegisterNode("c", 1, "c" * 32, "", ""))
        new = await propose_new_ca(cluster)
        await until(lambda: cluster.identities["b"].ca_with_key(new.fingerprint) is not None)
        await cluster.write(RemoveNode("c", exposes_ca_key=True))
        await until(lambda: not {old, new.fingerprint} & cluster.state.access.authorities.keys())
        for identity in cluster.identities.values():
            await until(lambda identity=identity: identity.trusts_exactly({cluster.state.access.signer: ""}))
            assert identity.folder.retired_authorities() == [new.certificate]


async def test_a_second_removal_replaces_a_successor_that_does_not_sign_yet(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    async with cluster.running("a", "b"):
        (old,) = cluster.identities["b"].folder.authorities()
        await cluster.write(RegisterNode("d", 1, "d" * 32, "", ""))
        await remove_voter_with_key(cluster)
        await until(lambda: len(cluster.state.access.authorities) == 2)
        exposed = set(cluster.state.access.authorities)
        await cluster.write(RemoveNode("d", exposes_ca_key=True))
        await until(lambda: exposed.isdisjoint(cluster.state.access.authorities))
        await until(lambda: cluster.identities["b"].folder.retired_authorities() == [old])


async def test_an_erasure_includes_the_key_of_an_interrupted_write(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="a")
    (key_file,) = cluster.identities["a"].folder.path.glob("authority-*.key")
    leftover = cluster.identities["b"].folder.path / f"{key_file.name}.new"
    leftover.write_bytes(key_file.read_bytes())
    async with cluster.running("a", "b"):
        assert not may_have_ca_key(cluster.state.access, "b")
        assert not leftover.exists()


async def test_a_voter_erases_the_key_for_its_removal_and_fetches_it_again_if_it_stays(tmp_path: Path) -> None:
    cluster = TwoPeers(tmp_path, voters="ab")
    second = cluster.identities["b"]
    async with cluster.running("a", "b"):
        await until(lambda: second.ca_with_key() is not None)
        assert may_have_ca_key(cluster.state.access, "b")
        cluster.logs["b"]._deliver("a", {"type": CaKeyErasure.__name__})
        await until(lambda: not may_have_ca_key(cluster.state.access, "b"))
        assert second.ca_with_key() is None
        cluster.clock.now += 60
        await until(lambda: second.ca_with_key() is not None)
        assert may_have_ca_key(cluster.state.access, "b")
