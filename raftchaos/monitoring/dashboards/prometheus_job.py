"""The configuration with which Prometheus discovers and scrapes the peers of one cluster, with its CA and token.

The job asks peers for the list of all nodes (`http_sd_configs`), and verifies each node under its own address.

- With a DNS name for the peers, it asks whichever peer responds under that name, so all hosts can be replaced.
- Otherwise it has one entry for each voter, and discovery continues while any of them responds. Prometheus merges the
  identical targets of these entries. It also keeps the last list of a peer that no longer responds, which is why such a
  job must be exported again after one of these voters is removed.

Prometheus reads the files of the CA and the token again whenever it uses them, so replacing them needs no reload.
"""

import asyncio
import os
import re
import secrets
import stat
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import yaml
from msgspec import Struct

from raftchaos.client.api_client import Client
from raftchaos.client.messages.access import TokenView
from raftchaos.client.messages.cluster import NodeView
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, NoQuorum
from raftchaos.common.identity.certificates import ANY_PEER_NAME
from raftchaos.common.identity.tokens import parse_api_token
from raftchaos.common.network.address import is_ip_address, is_loopback, parse_address
from raftchaos.common.system.files import Permissions, read_regular_file, write_atomically
from raftchaos.common.system.generated_files import GeneratedFiles, text_digest
from raftchaos.monitoring.dashboards.export import READABLE_FILE

SCRAPE_INTERVAL: Final = "5s"
"""Short enough to show a fault of some seconds. Grafana's data source has the same value."""
_REFRESH_INTERVAL: Final = "15s"
"""The longest time until Prometheus learns that a node has joined or was removed."""
_TARGETS_PATH: Final = "/api/v1/prometheus/targets"
_TOKEN_LIFETIME_SECONDS: Final = limits.MAX_TOKEN_LIFETIME
_TOKEN_NAME_PREFIX: Final = "prometheus-"
_TOKEN_NAME_BYTES: Final = 4
_EXPORTED_TOKEN_NAME: Final = re.compile(rf"{_TOKEN_NAME_PREFIX}[0-9a-f]{{{2 * _TOKEN_NAME_BYTES}}}")
_MAX_TOKEN_FILE_BYTES: Final = 1024
_CONFIG_FILE: Final = Path("prometheus/raftchaos.yml")
# A new cluster records its first node and its CA shortly after it has begun to respond.
_FOUNDING_TIMEOUT_SECONDS: Final = 10.0
_FOUNDING_POLL_SECONDS: Final = 0.2
_USAGE_COMMENT: Final = "# Start Prometheus with it, or copy `rule_files` and the job into your own configuration.\n"
_HEADER: Final = "# Written by `raftchaos dashboards export`, which replaces this file until you edit it.\n"
_HEADER_OF_0_4: Final = "# Written by `raftchaos dashboards export`, which replaces this file each time.\n"


@dataclass(frozen=True, slots=True)
class ScrapedCluster:
    """The properties of a cluster from which the job is built."""

    nodes: tuple[NodeView, ...]
    authorities: str | None
    """The CAs to trust as PEM, or None if the peers run with `--insecure`."""
    tokens: tuple[TokenView, ...]
    has_external_ca: bool
    """Whether the user has issued the peers' certificates."""


class JobToken(Struct, frozen=True, rename="camel"):
    """The token with which Prometheus scrapes, without its secret."""

    name: str
    expires_ms: int
    is_new: bool
    is_shared: bool
    """Whether the file has been given to another user or opened to a group."""


class ExportedJob(Struct, frozen=True, rename="camel"):
    """The result of `export_job`."""

    files: tuple[str, ...]
    """The paths of the configuration and, unless the cluster is insecure, of the CA and the token."""
    discovery_nodes: tuple[str, ...]
    """The names of the nodes that Prometheus asks for its targets. It is empty if the job has a DNS name."""
    loopback_nodes: tuple[str, ...]
    """The names of the nodes that only a Prometheus on their own machine can scrape."""
    token: JobToken | None
    """None if the peers run with `--insecure`."""


async def read_cluster(client: Client) -> ScrapedCluster:
    """Read the nodes, CAs and tokens of a cluster. This needs the role admin, and changes nothing.

    Raises:
        NoQuorum: The peer knows of no voter or no CA yet.
    """
    is_insecure = (await client.status(other_nodes=False)).insecure
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _FOUNDING_TIMEOUT_SECONDS
    while loop.time() < deadline:
        nodes = await client.nodes()
        trust = await client.authority()
        authorities = "".join(authority.certificate for authority in trust.authorities)
        if any(node.voter for node in nodes) and (is_insecure or authorities):
            return ScrapedCluster(
                nodes=nodes,
                authorities=None if is_insecure else authorities,
                tokens=(await client.tokens()).tokens,
                has_external_ca=not any(authority.is_signer for authority in trust.authorities),
            )
        await asyncio.sleep(_FOUNDING_POLL_SECONDS)
    raise NoQuorum(
        "the peer does not know the nodes and the CA of its cluster yet",
        hint="run `raftchaos status --wait`, and repeat the export",
    )


async def export_job(
    client: Client,
    cluster: ScrapedCluster,
    generated: GeneratedFiles,
    gid: int | None,
    now: float,
    dns_address: str | None = None,
    *,
    is_private: bool = False,
) -> ExportedJob:
    """Write the configuration, the CA and a viewer's token to the folder `prometheus` that `export` has created.

    A token from an earlier export is kept for the first half of its lifetime. The cluster revokes it when its successor
    is first used, so a Prometheus on another machine has time to get the new file. The CA and the token have files of
    their own, so they are renewed even if the user has edited the configuration.

    Args:
        generated: The writer that was given to `export`. Its folder must be absolute.
        gid: The group that may read the token. With None, an existing file keeps its permissions, and a new one is
            private.
        now: The time in seconds since the Unix epoch.
        dns_address: `NAME:PORT`, where the name leads to some of the peers, or None to ask the present voters.
        is_private: Whether to withdraw the permission of a group from an existing file.

    Raises:
        HostEnvironmentError: A file cannot be read or written.
        NoQuorum: A new token is needed, but the cluster has no majority.
    """
    job_folder = generated.folder / "prometheus"
    config_file = generated.folder / _CONFIG_FILE
    ca_file = job_folder / "raftchaos-ca.pem"
    token_file = job_folder / "raftchaos-token"
    files = [config_file]
    token = None
    credentials = None
    if cluster.authorities is not None:
        # The token comes first. If the cluster cannot issue one, the earlier job remains as it was.
        token = await _ensure_token(client, cluster.tokens, token_file, gid, now, is_private=is_private)
        write_atomically(ca_file, cluster.authorities.encode(), READABLE_FILE)
        files += [ca_file, token_file]
        credentials = {
            "tls_config": {"ca_file": str(ca_file)},
            # Bearer is the documented default, but the discovery of Prometheus 2.42 sends no type unless it is given.
            "authorization": {"type": "Bearer", "credentials_file": str(token_file)},
        }
    if dns_address is None:
        voters = [node for node in cluster.nodes if node.voter]
        discoveries = [_discovery(voter.api_address, credentials) for voter in voters]
    else:
        voters = []
        discoveries = [_discovery(dns_address, credentials, None if cluster.has_external_ca else ANY_PEER_NAME)]
    config = _configuration(discoveries, credentials, job_folder / "rules")
    body = _USAGE_COMMENT + yaml.dump(config, Dumper=_DumperWithoutAliases, sort_keys=False)
    generated.write(config_file, _HEADER + body, known_digests=[text_digest(_HEADER_OF_0_4 + body)])
    return ExportedJob(
        files=tuple(map(str, files)),
        discovery_nodes=tuple(voter.name for voter in voters),
        loopback_nodes=tuple(node.name for node in cluster.nodes if is_loopback(parse_address(node.api_address)[0])),
        token=token,
    )


def exported_dns_address(folder: Path, cluster: ScrapedCluster | None) -> str | None:
    """Return the `dns_address` of an earlier export, or None if its job asks the voters, or cannot be read."""
    try:
        jobs = yaml.safe_load((folder / _CONFIG_FILE).read_bytes())["scrape_configs"]
        ((discovery,),) = [job["http_sd_configs"] for job in jobs if job["job_name"] == "raftchaos"]
        url = urlsplit(discovery["url"])
        server_name = discovery["tls_config"].get("server_name")
    except OSError, yaml.YAMLError, LookupError, TypeError, ValueError, AttributeError:
        return None
    if server_name == ANY_PEER_NAME:
        return str(url.netloc)
    # With the user's own CA, such a job looks like that of a single voter.
    if cluster is not None and not cluster.has_external_ca:
        return None
    is_node = cluster is not None and any(node.api_address == url.netloc for node in cluster.nodes)
    return None if is_node or is_ip_address(url.hostname or "") else str(url.netloc)


class _DumperWithoutAliases(yaml.SafeDumper):
    """A dumper that repeats shared values, so that any part of the file can be copied by itself."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def _discovery(address: str, credentials: dict[str, Any] | None, server_name: str | None = None) -> dict[str, Any]:
    """Return an entry of `http_sd_configs`.

    Args:
        credentials: The settings of Prometheus' HTTP client, or None for plain HTTP.
        server_name: The name that the peer's certificate must have, if it is not the host of `address`.
    """
    if credentials is None:
        return {"url": f"http://{address}{_TARGETS_PATH}", "refresh_interval": _REFRESH_INTERVAL}
    discovery = {"url": f"https://{address}{_TARGETS_PATH}", "refresh_interval": _REFRESH_INTERVAL, **credentials}
    if server_name is not None:
        discovery["tls_config"] = {**credentials["tls_config"], "server_name": server_name}
    return discovery


def _configuration(
    discoveries: list[dict[str, Any]], credentials: dict[str, Any] | None, rules_folder: Path
) -> dict[str, Any]:
    """Return a whole configuration of Prometheus. `credentials` has the same meaning as for `_discovery`."""
    job = {
        "job_name": "raftchaos",
        "scrape_interval": SCRAPE_INTERVAL,
        "scheme": "http" if credentials is None else "https",
        **(credentials or {}),
        "http_sd_configs": discoveries,
    }
    return {
        "global": {"evaluation_interval": SCRAPE_INTERVAL},
        "rule_files": [str(rules_folder / "raftchaos-*.yml")],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": ["127.0.0.1:9093"]}]}]},
        "scrape_configs": [job],
    }


async def _ensure_token(
    client: Client, tokens: tuple[TokenView, ...], file: Path, gid: int | None, now: float, *, is_private: bool
) -> JobToken:
    """Make sure that the file holds a viewer's token of this cluster that is not due for renewal."""
    text, permissions = _read_token_file(file)
    if gid is not None:
        permissions = Permissions(0o640, permissions.uid, gid)
    elif is_private:
        permissions = Permissions(0o600, permissions.uid)
    is_shared = permissions.uid not in (None, os.geteuid()) or bool(permissions.mode & stat.S_IRGRP)
    earlier = _find_viewer_token(text, tokens)
    if earlier is not None and earlier.expires_ms >= (now + _TOKEN_LIFETIME_SECONDS / 2) * 1000:
        token = JobToken(earlier.name, earlier.expires_ms, is_new=False, is_shared=is_shared)
    else:
        _check_writable(file, permissions)  # A token that cannot be stored would stay valid, unused, for a year.
        # Names must be unique, and another folder may hold the token of another Prometheus.
        name = f"{_TOKEN_NAME_PREFIX}{secrets.token_hex(_TOKEN_NAME_BYTES)}"
        # A token that the user has put into the file may have other uses.
        replaced_id = earlier.id if earlier is not None and _EXPORTED_TOKEN_NAME.fullmatch(earlier.name) else None
        issued = await client.create_token(name, "viewer", _TOKEN_LIFETIME_SECONDS, replaces=replaced_id)
        text, _, _ = issued.token.partition("@")  # The rest identifies the CA, for raftchaos' own clients.
        token = JobToken(name, issued.expires_ms, is_new=True, is_shared=is_shared)
    write_atomically(file, text.encode(), permissions)
    return token


def _check_writable(file: Path, permissions: Permissions) -> None:
    """Raise `HostEnvironmentError` unless a file with these permissions can be written beside `file`."""
    trial_file = file.with_name(f"{file.name}.trial")
    write_atomically(trial_file, b"trial", permissions)
    trial_file.unlink(missing_ok=True)


def _read_token_file(file: Path) -> tuple[str, Permissions]:
    """Return the content of the token's file, which is empty if it is missing, and the permissions that it keeps."""
    private = Permissions(0o600)
    try:
        text = read_regular_file(file, _MAX_TOKEN_FILE_BYTES).decode(errors="replace").strip()
        status = file.stat()
        folder_status = file.parent.stat()
    except FileNotFoundError:
        return "", private
    except OSError as error:
        raise HostEnvironmentError(f"cannot read {file}: {error.strerror}") from error
    if folder_status.st_uid != os.geteuid() or folder_status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return text, private  # Another user may have created the file in order to be given the token.
    return text, Permissions(stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)


def _find_viewer_token(text: str, tokens: tuple[TokenView, ...]) -> TokenView | None:
    """Return the cluster's record of a token, if the token can only read."""
    id_and_secret = parse_api_token(text)
    if id_and_secret is None:
        return None
    token_id, _ = id_and_secret
    return next((token for token in tokens if token.id == token_id and token.role == "viewer"), None)
