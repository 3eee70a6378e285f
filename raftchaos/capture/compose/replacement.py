"""The definition of the sidecar and of the copy, as a Compose project that uses the user's networks and volumes.

Compose thus interprets every setting of the service itself, and the user's project never contains our containers.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.project import Json, Project
from raftchaos.common.errors import UsageError
from raftchaos.common.network.container_engine import REPLACED_PROJECT_LABEL

_NETWORK_KEYS: Final = frozenset(
    {"networks", "ports", "expose", "hostname", "domainname", "mac_address", "extra_hosts", "external_links"}
    | {"dns", "dns_opt", "dns_search"}
)
"""The settings that belong to the owner of a network namespace."""
_OMITTED_KEYS: Final = frozenset(
    {"build", "depends_on", "develop", "deploy", "links", "profiles", "restart", "scale", "labels", "label_file"}
)
_COPY_LOGGING: Final = {"driver": "json-file", "options": {"max-size": "16m", "max-file": "2"}}
DEFAULT_GRACE_SECONDS: Final = 10
"""The default of `stop_grace_period`."""


@dataclass
class Additions:
    """The settings that the copy gets in addition to those of the service."""

    environment: dict[str, str] = field(default_factory=dict)
    mounts: dict[str, Path] = field(default_factory=dict)
    """Files and folders of this machine, by their paths in the container."""


@dataclass(frozen=True)
class Replacement:
    """The two containers that stand in for a service."""

    name: str
    """The name of their project, which the replacements of a service and of its workers share."""
    project: Project
    containers: Sequence[Container]
    """The containers of the user's project."""

    @property
    def service(self) -> str:
        """The name of the service."""
        return self.project.options.service

    @property
    def sidecar_name(self) -> str:
        """The name of the sidecar's container and service."""
        return f"{self.name}-{self.service}-sidecar"

    @property
    def copy_name(self) -> str:
        """The name of the copy's container."""
        return f"{self.name}-{self.service}-copy"

    @property
    def original(self) -> Container:
        """A container of the service, if possible a running one. Raises `UsageError` if it has none."""
        return max(self._containers_of(self.service), key=lambda container: container.state.running)

    @property
    def running_originals(self) -> list[Container]:
        """The containers of the service that must be stopped."""
        return [container for container in self._containers_of(self.service) if container.state.running]

    def _containers_of(self, service: str) -> list[Container]:
        containers = [container for container in self.containers if container.service == service]
        if not containers:
            raise UsageError(f"the service {service} has no container", hint="give it at least one replica")
        return containers

    def model(self, sidecar: Json, image: str, additions: Additions, *, checks_health: bool) -> Json:
        """Return the Compose file, unescaped. `sidecar` has the image and the entry point of the sidecar."""
        user_model = self.project.model
        copy: Json = self._copy(additions) | {"image": image}
        if not checks_health:  # Its calls would take the faults that are meant for a request.
            copy["healthcheck"] = {"disable": True}
        volumes = {mount["source"] for mount in copy["volumes"] if mount["type"] == "volume" and "source" in mount}
        return {
            "services": {self.sidecar_name: self._sidecar() | sidecar, self.service: copy},
            "networks": _external(self.project.definition["networks"], user_model["networks"]),
            "volumes": _external(volumes, user_model.get("volumes", {})),
            **{key: user_model[key] for key in ("secrets", "configs", "models") if key in user_model},
        }

    def _sidecar(self) -> Json:
        definition = self.project.definition
        names = [self.service, *(container.name.lstrip("/") for container in self._containers_of(self.service))]
        networks = {name: dict(settings or {}) for name, settings in definition["networks"].items()}
        for settings in networks.values():
            settings["aliases"] = list(dict.fromkeys([*settings.get("aliases", ()), *names]))
        links = [
            f"{self._containers_of(linked)[0].name.lstrip('/')}:{alias or linked}"
            for linked, _, alias in (link.partition(":") for link in definition.get("links", ()))
        ]
        return {key: definition[key] for key in _NETWORK_KEYS & definition.keys()} | {
            "container_name": self.sidecar_name,
            "networks": networks,
            "expose": list(self.original.config.exposed_ports or ()),
            "ports": [current for port in definition.get("ports", ()) for current in self._current_ports(port)],
            "external_links": [*definition.get("external_links", ()), *links],
            "sysctls": {
                name: value for name, value in definition.get("sysctls", {}).items() if name.startswith("net.")
            },
            # A reverse proxy may find the service's address by its labels.
            "labels": definition.get("labels", {}) | {REPLACED_PROJECT_LABEL: self.project.name},
            "user": "0",
            "cap_drop": ["ALL"],
            "cap_add": ["NET_ADMIN"],
            "read_only": True,
            "stdin_open": True,
            "healthcheck": {"disable": True},
            "logging": {"driver": "none"},  # Docker would otherwise store the traffic of the tunnel.
        }

    def _current_ports(self, port: Json) -> list[Json]:
        """Keep the ports that the engine has chosen for the replicas, since the user's URL has one of them."""
        if str(port.get("published", "")).lstrip("0").isdecimal():
            return [port]
        chosen = []
        for replica in self._containers_of(self.service):
            host_ports = [number for number, target in replica.published_ports.items() if target == port["target"]]
            if host_ports:
                chosen.append(port | {"published": str(host_ports[0])})
        return chosen or [port]

    def _copy(self, additions: Additions) -> Json:
        definition = self.project.definition
        copy = {key: value for key, value in definition.items() if key not in _NETWORK_KEYS | _OMITTED_KEYS}
        for key in ("pid", "ipc"):
            if copy.get(key, "").startswith("service:"):
                copy[key] = self._container_reference(copy[key].removeprefix("service:"))
        if any(mount.is_writable and mount.type != "tmpfs" for mount in self.original.mounts):
            # A copy without this setting is killed almost at once, which could leave the user's files half written.
            copy.setdefault("stop_grace_period", f"{DEFAULT_GRACE_SECONDS}s")
        return copy | {
            "container_name": self.copy_name,
            "network_mode": f"service:{self.sidecar_name}",
            "pull_policy": "never",
            "deploy": {"resources": definition.get("deploy", {}).get("resources", {})},
            "environment": definition.get("environment", {}) | additions.environment,
            "volumes": self._mounts(additions),
            "volumes_from": list(map(self._container_reference, definition.get("volumes_from", ()))),
            "sysctls": {name: value for name, value in copy.get("sysctls", {}).items() if not name.startswith("net.")},
            "labels": {REPLACED_PROJECT_LABEL: self.project.name},
            "logging": _COPY_LOGGING,
        }

    def _container_reference(self, reference: str) -> str:
        """Turn `SERVICE[:MODE]` into `container:ID[:MODE]`."""
        service, colon, mode = reference.partition(":")
        return reference if service == "container" else f"container:{self._containers_of(service)[0].id}{colon}{mode}"

    def _mounts(self, additions: Additions) -> list[Json]:
        """Return the mounts of the service, with the original's anonymous volumes in place of new ones."""
        mounts = {mount["target"].rstrip("/"): dict(mount) for mount in self.project.definition.get("volumes", ())}
        for volume in self.original.mounts:
            if volume.is_anonymous_volume:
                mount = mounts.setdefault(volume.destination, {"type": "volume", "target": volume.destination})
                if mount["type"] == "volume":
                    mount.setdefault("source", volume.name)
        for target, source in additions.mounts.items():
            mounts[target] = {"type": "bind", "source": str(source), "target": target, "bind": {"selinux": "z"}}
        return list(mounts.values())


def merge_models(models: Sequence[Json]) -> Json:
    """Return one Compose file with the contents of those of several replacements."""
    merged: Json = {}
    for model in models:
        for section, entries in model.items():
            merged[section] = merged.get(section, {}) | entries
    return merged


def _external(keys: Iterable[str], declared: Mapping[str, Json]) -> Json:
    return {key: {"external": True, "name": declared.get(key, {}).get("name", key)} for key in keys}
