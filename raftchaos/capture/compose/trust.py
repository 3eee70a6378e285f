"""Makes the copy trust the proxies for HTTPS, by mounting extended trust stores over those of its image."""

import asyncio
import os
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from subprocess import DEVNULL
from typing import IO, Final

from raftchaos.capture.compose.docker import SLOW_COMMAND_SECONDS, Container, Docker, DockerFailed
from raftchaos.capture.compose.replacement import Additions
from raftchaos.common.subprocesses import trust_stores

_JAVA_STORES: Final = ("/security/cacerts", "/java/cacerts")
_STORE_SUFFIXES: Final = (*trust_stores.SYSTEM_CA_BUNDLES, *trust_stores.PACKAGE_BUNDLES, *_JAVA_STORES)
_DEFAULT_BUNDLE: Final = "/.raftchaos-ca.pem"


async def read_stores(
    docker: Docker, container: Container, environment: Mapping[str, str], ca_files: Sequence[Path]
) -> dict[str, bytes]:
    """Return the trust stores of a container by their paths. `ca_files` are those that it mounts from this machine."""
    read_fd, write_fd = os.pipe()
    with os.fdopen(read_fd, "rb") as archive, os.fdopen(write_fd, "wb") as output:
        async with docker.started("export", container.id, stdout=output, stderr=DEVNULL):
            output.close()
            try:
                stores = await asyncio.wait_for(asyncio.to_thread(_find_stores, archive), SLOW_COMMAND_SECONDS)
            except TimeoutError:
                raise DockerFailed("export", f"it did not end within {SLOW_COMMAND_SECONDS:g} s") from None
            except tarfile.TarError as error:
                raise DockerFailed("export", f"its archive cannot be read: {error}") from None
    paths = {*trust_stores.SYSTEM_CA_BUNDLES}  # A mount may cover the image's own.
    for name in filter(environment.get, trust_stores.BUNDLE_VARIABLES):
        paths.add(os.path.join("/", container.config.working_dir, environment[name]))
    for mount in container.mounts:
        mounted = (file for file in map(Path.absolute, ca_files) if mount.source and file.is_relative_to(mount.source))
        paths.update(str(mount.destination / file.relative_to(mount.source)) for file in mounted)
    for path in paths:
        if (content := await docker.read_file(container.id, path)) is not None:
            stores[path] = content
    return stores


def _find_stores(stream: IO[bytes]) -> dict[str, bytes]:
    stores = {}
    with tarfile.open(fileobj=stream, mode="r|") as archive:
        for member in archive:
            path = f"/{member.name}"
            if member.isfile() and path.endswith(_STORE_SUFFIXES) and (file := archive.extractfile(member)):
                stores[path] = file.read()
    return stores


def extend_stores(
    stores: Mapping[str, bytes], certificates: str, environment: Mapping[str, str], folder: Path, additions: Additions
) -> Path | None:
    """Add the mounts and variables for further certificates (PEM). Return a file with the CAs that were trusted."""
    system_pem = next((stores[path] for path in trust_stores.SYSTEM_CA_BUNDLES if path in stores), b"")
    for number, (path, content) in enumerate({**stores, _DEFAULT_BUNDLE: system_pem}.items()):
        copy = folder / f"trust-store-{number}"
        if path.endswith(_JAVA_STORES):
            copy.write_bytes(trust_stores.extend_java_keystore(content, system_pem, certificates.encode()))
        else:
            copy.write_bytes(content + b"\n" + certificates.encode())
        copy.chmod(0o644)
        additions.mounts[path] = copy
    for name in trust_stores.DEFAULT_BUNDLE_VARIABLES:
        additions.environment[name] = environment.get(name) or _DEFAULT_BUNDLE
    bundles = [content for path, content in stores.items() if content and not path.endswith(_JAVA_STORES)]
    trusted = folder / "trusted.pem"
    trusted.write_bytes(b"\n".join(bundles))
    return trusted if bundles else None
