"""Creates the keys and certificates of peers in the same way as a starting peer does."""

from pathlib import Path

from raftchaos.common.identity.certificates import certificate_to_pem
from raftchaos.node.config import PeerSettings, peer_settings
from raftchaos.node.security.identity import PeerIdentity

CLUSTER = "c" * 32
NOW = 1_800_000_000.0


class FakeWallClock:
    """A clock that a test sets."""

    def __init__(self) -> None:
        self.now = NOW

    def wall(self) -> float:
        return self.now

    def boot(self) -> float:
        return self.now


def settings(folder: Path, name: str, **flags: object) -> PeerSettings:
    return peer_settings({"name": name, "data-dir": str(folder / name), **flags})


def peer(
    folder: Path, name: str, clock: FakeWallClock | None = None, directory: str = "", **flags: object
) -> PeerIdentity:
    """Return a peer's identity in `folder`. The default ID of its data directory is its name, zero-padded."""
    resolved_settings = settings(folder, name, **flags)
    resolved_settings.data_dir.mkdir(mode=0o700, exist_ok=True)
    return PeerIdentity(
        resolved_settings, resolved_settings.data_dir, directory or name.ljust(32, "0"), clock or FakeWallClock()
    )  # type: ignore[arg-type]


def founder(folder: Path, name: str = "a", clock: FakeWallClock | None = None) -> PeerIdentity:
    """Return the identity of a peer that has created a new cluster."""
    identity = peer(folder, name, clock)
    identity.create_cluster_credentials(CLUSTER)
    return identity


def certify(
    signer: PeerIdentity, applicant: PeerIdentity, name: str = "", directory: str = "", request: str = ""
) -> str:
    """Sign a certificate request with the CA key of `signer`. The default request is that of `applicant`."""
    authority = signer.ca_with_key()
    assert authority is not None
    return signer.sign(
        authority,
        request or applicant.certificate_request(),
        name or applicant.name,
        directory or applicant.directory_id,
        [],
    )


def join_cluster(signer: PeerIdentity, applicant: PeerIdentity) -> None:
    """Make `applicant` join the cluster of `signer`."""
    applicant.accept_join(CLUSTER, certify(signer, applicant), authorities_of(signer))


def authorities_of(signer: PeerIdentity) -> str:
    return b"".join(map(certificate_to_pem, signer.folder.authorities())).decode()
