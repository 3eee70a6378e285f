"""The user's Compose project: reading it, checking that a service can be replaced, and starting what it needs."""

import asyncio
import functools
import itertools
import json
import logging
import os
import re
import time
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any, Final

from raftchaos.capture.compose.docker import SLOW_COMMAND_SECONDS, Config, Container, Docker, DockerFailed, Mount
from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.network.container_engine import COMPOSE_PROJECT_LABEL, REPLACED_PROJECT_LABEL

NOT_ONE_OFF: Final = "com.docker.compose.oneoff=False"
"""The label of all containers except those of `docker compose run`."""
_KEEP_CONTAINERS: Final = ("--no-recreate", "--remove-orphans=false")  # A variable may change the second default.
_KEYS_THAT_ADD_MOUNTS: Final = frozenset({"volumes_from", "use_api_socket"})
_HEALTH_POLL_SECONDS: Final = 0.25
_NETWORK_REMOVAL: Final = re.compile(r"Network (\S+) +Remov")
_VARIABLE: Final = re.compile(r"([^=\n]+)=(.*?)\n(?=[\w.-]+=|\Z)", re.DOTALL)  # A value may have several lines.

Json = dict[str, Any]

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class DockerEngine:
    """A Docker engine that responds."""

    docker: Docker
    address: str
    version: str

    @property
    def is_local(self) -> bool:
        """Whether it is on this machine. A port on loopback may be a tunnel."""
        return self.address.startswith("unix:")

    @classmethod
    async def connect(cls, named_address: str) -> DockerEngine:
        """Return the named engine, or else the client's current one.

        Raises:
            HostEnvironmentError: The client, its Compose plug-in or the engine is missing.
            UsageError: The current engine is not on this machine. It is not contacted.
        """
        docker = Docker(("--host", named_address) if named_address else ())
        try:
            address = named_address or await _current_address(docker)
            if not named_address and not address.startswith("unix:"):
                raise UsageError(
                    f"the Docker engine at {address} may be on another machine",
                    hint=f"if it is safe to stop the service there, add --docker-host {address}",
                )
            docker.options = ("--host", address)  # The user may switch contexts before the project is restored.
            version = await docker.run("version", "--format={{.Server.Version}}")
        except DockerFailed as error:
            raise HostEnvironmentError(
                f"no Docker engine responds: {error.output}",
                hint="start Docker, and check that `docker ps` works for this user",
            ) from None
        try:
            await docker.run("compose", "version")
        except DockerFailed:
            raise HostEnvironmentError(
                "the docker client has no command `compose`", hint="install the Compose plug-in, version 2 or newer"
            ) from None
        return cls(docker, address, version.decode().strip())


async def _current_address(docker: Docker) -> str:
    if address := os.environ.get("DOCKER_HOST"):
        return address
    return (await docker.run("context", "inspect", "--format={{.Endpoints.docker.Host}}")).decode().strip()


@dataclass(frozen=True)
class Project:
    """A project as Compose has resolved it from its files, profiles and variables."""

    engine: DockerEngine
    options: ComposeOptions
    model: Json

    @classmethod
    async def load(cls, options: ComposeOptions) -> Project:
        """Read the project, and check the services that the options name. This changes nothing.

        Raises:
            HostEnvironmentError: There is no engine.
            UsageError: The project is invalid, or the service is unknown or cannot be replaced.
        """
        engine = await DockerEngine.connect(options.docker_host)
        model = await _read_model(engine.docker, options.arguments)
        if disabled := [service for service in options.services if service not in model["services"]]:
            services = (await _read_model(engine.docker, (*options.arguments, "--profile=*")))["services"]
            if unknown := [service for service in disabled if service not in services]:
                raise UsageError(
                    f"the Compose project {model['name']} has no service {unknown[0]!r}",
                    hint=f"use one of {', '.join(services)}",
                )
            # As in Compose, a service that is named needs no profile.
            for key, value in (await _read_model(engine.docker, options.arguments, *disabled)).items():
                model[key] = model.get(key, {}) | value if isinstance(value, dict) else value
        project = cls(engine, options, model)
        for view in project.per_service():
            view._check_service()
        return project

    def per_service(self) -> list[Project]:
        """Return the project once for the chosen service and once for each worker, with only that one chosen."""
        return [
            replace(self, options=replace(self.options, service=service, workers=()))
            for service in self.options.services
        ]

    @property
    def name(self) -> str:
        """The name of the project."""
        return str(self.model["name"])

    @property
    def label(self) -> str:
        """The label of its containers, networks and volumes."""
        return f"{COMPOSE_PROJECT_LABEL}={self.name}"

    def replacement_labels(self, replacement: str) -> tuple[str, str]:
        """Return the options that add a container to a replacement of this project, which the watchdog removes."""
        return f"--label={COMPOSE_PROJECT_LABEL}={replacement}", f"--label={REPLACED_PROJECT_LABEL}={self.name}"

    @property
    def services(self) -> dict[str, Json]:
        """The definitions of the enabled services."""
        return dict(self.model["services"])

    @property
    def definition(self) -> Json:
        """The definition of the chosen service."""
        return self.services[self.options.service]

    @property
    def environment(self) -> dict[str, str]:
        """The variables that the project sets for the chosen service."""
        return {name: value for name, value in self.definition.get("environment", {}).items() if value is not None}

    def _check_service(self) -> None:
        service = self.options.service
        if mode := self.definition.get("network_mode"):
            raise UsageError(
                f"{service} has `network_mode: {mode}`, expected a network of the project",
                hint="remove that line, for example in a further Compose file, or run the service outside Docker",
            )
        for name, definition in self.services.items():
            for key in ("network_mode", "pid", "ipc"):
                if definition.get(key) == f"service:{service}":
                    raise UsageError(
                        f"{name} has `{key}: service:{service}`, and would break when {service} is stopped",
                        hint=f"remove that line, or disable {name} with a profile",
                    )

    async def check_settings(self, original: Container) -> None:
        """Raise `UsageError` if a container has other variables, volumes or arguments, and so perhaps other data."""
        image = await self.engine.docker.image_config(original.image)
        actual = original.config.environment
        expected = (actual if image is None else image.environment) | self.environment
        differing = {name for name, _ in expected.items() ^ actual.items()}
        # The client adds the proxies of its own settings, and a variable without a value unsets that of the image.
        differing -= {name for name in actual.keys() - expected.keys() if name.lower().endswith("_proxy")}
        differing -= self.definition.get("environment", {}).keys() - self.environment.keys() - actual.keys()
        if not self._has_declared_volumes(original):
            differing.add("`volumes`")
        if image is not None and not self._has_declared_command(original, image):
            differing.add("`command`")
        if differing:
            raise UsageError(
                f"{original.service} has other values of {', '.join(sorted(differing))} than the files give",
                hint="use the variables and the --compose-options with which you started it, "
                "or apply the files with `docker compose up --detach`",
            )

    def _has_declared_volumes(self, container: Container) -> bool:
        remaining = {os.path.normpath(mount.destination): mount for mount in container.mounts}
        for declared in self.definition.get("volumes", ()):
            if not self._has_declared_source(remaining.pop(os.path.normpath(declared["target"]), None), declared):
                return False
        for key, folder in (("secrets", "/run/secrets"), ("configs", "/")):
            for file in self.definition.get(key, ()):
                remaining.pop(os.path.normpath(os.path.join(folder, file.get("target", file["source"]))), None)
        # Any further mount may be the file that points the service at a test database.
        has_further_mounts = any(
            mount.type != "tmpfs" and not mount.is_anonymous_volume for mount in remaining.values()
        )
        return not has_further_mounts or not _KEYS_THAT_ADD_MOUNTS.isdisjoint(self.definition)

    def _has_declared_source(self, mount: Mount | None, declared: Json) -> bool:
        if declared["type"] not in ("volume", "bind") or "source" not in declared:
            return True
        if mount is None or mount.type != declared["type"]:
            return False
        if mount.type == "volume":
            return bool(mount.name == self.model["volumes"][declared["source"]]["name"])
        # An engine in a virtual machine rewrites the path to one that does not exist here.
        return not os.path.exists(mount.source) or Path(mount.source).resolve() == Path(declared["source"]).resolve()

    def _has_declared_command(self, container: Container, image: Config) -> bool:
        if command := self.definition.get("command"):
            return bool(container.config.cmd == command)
        return not container.config.cmd or container.config.cmd == image.cmd

    def variable_options(self, container: Container) -> list[str]:
        """Return the options with which another project gets the same variables, which secrets may refer to."""
        words = [word for argument in self.options.arguments for word in argument.split("=", 1)]
        options = [f"{name}={value}" for name, value in itertools.pairwise(words) if name == "--env-file"]
        folder = container.label(f"{COMPOSE_PROJECT_LABEL}.working_dir")
        return [*options, f"--project-directory={folder}"] if os.path.isdir(folder) else options

    async def variables(self) -> dict[str, str]:
        """Return the variables that the files can refer to, including those of `.env` and `--env-file`."""
        try:
            output = await self.engine.docker.run("compose", *self.options.arguments, "config", "--environment")
        except DockerFailed as error:
            if "unknown flag" not in error.output:
                raise
            log.warning("This version of Compose cannot list its variables, so secrets of --env-file may be reported.")
            return dict(os.environ)
        return dict(_VARIABLE.findall(output.decode(errors="replace")))

    async def containers(self) -> list[Container]:
        """Return the containers of all services, running or not."""
        return await self.engine.docker.containers(self.label, NOT_ONE_OFF)

    def stopped_dependencies(self, containers: Sequence[Container]) -> list[str]:
        """Return the services that should be running according to the chosen one's `depends_on`, but are not."""
        running = {container.service for container in containers if container.state.running}
        return [
            name
            for name, dependency in self.definition.get("depends_on", {}).items()
            if name not in running and dependency["condition"] != "service_completed_successfully"
        ]

    def dependents(self) -> set[str]:
        """Return the services that depend on the chosen one, directly or not."""
        reached = {self.options.service}
        for _ in self.services:
            reached |= {
                name for name, definition in self.services.items() if reached & {*definition.get("depends_on", ())}
            }
        return reached - {self.options.service}

    def entry_ports(self, containers: Sequence[Container]) -> set[int]:
        """Return the host's ports that lead to the chosen service, or to one that depends on it, such as nginx."""
        services = {self.options.service, *self.dependents()}
        return {port for container in containers if container.service in services for port in container.published_ports}

    def image_name(self, service: str) -> str:
        """Return the name of the image that Compose pulls or builds for a service."""
        return str(self.services[service].get("image", f"{self.name}-{service}"))

    async def prepare_images(self) -> None:
        """Pull and build what `up` would, so that it takes only a moment. It also reports the pulls that fail."""
        run = functools.partial(
            self.engine.docker.run, "compose", *self.options.arguments, timeout=SLOW_COMMAND_SECONDS
        )
        if pulled := await self._services_awaiting_image("image", forcing_policy="always"):
            await run("pull", "--ignore-pull-failures", *pulled)
        if built := await self._services_awaiting_image("build", forcing_policy="build"):
            await run("build", *built)

    async def _services_awaiting_image(self, source_key: str, forcing_policy: str) -> list[str]:
        candidates = {name: definition for name, definition in self.services.items() if source_key in definition}
        return [
            name
            for name, definition in candidates.items()
            if definition.get("pull_policy") == forcing_policy
            or await self.engine.docker.image_config(self.image_name(name)) is None
        ]

    async def check_networks(self) -> None:
        """Raise `UsageError` if `up` would replace a network, which stops its containers and cannot be undone."""
        if not await self.engine.docker.labeled("network", self.label):
            return
        command = ("--progress=plain", "--dry-run", "up", "--no-start", *_KEEP_CONTAINERS, *self.services)
        try:
            plan = await self.engine.docker.run("compose", *self.options.arguments, *command, stderr=STDOUT)
        except DockerFailed as error:  # Old versions have no dry run, and `up` reports any problem of the project.
            log.warning("Could not check that the project's networks match its files: %s", error.output)
            return
        if replaced := _NETWORK_REMOVAL.search(plan.decode(errors="replace")):
            raise UsageError(
                f"the network {replaced[1]} has other settings than the files give",
                hint="use the --compose-options with which you started the project, "
                "or apply the files with `docker compose up --detach --force-recreate`",
            )

    async def up(self, services: Collection[str], *options: str, stderr: int = PIPE) -> None:
        """Create or start services. Existing containers keep their settings and their number."""
        counts = Counter(container.service for container in await self.containers())
        scales = [f"--scale={name}={counts[name]}" for name in services if counts[name]]
        if services:
            command = ("compose", *self.options.arguments, "up", *_KEEP_CONTAINERS, *scales, *options, *services)
            await self.engine.docker.run(*command, timeout=SLOW_COMMAND_SECONDS, stderr=stderr)

    async def wait_for_dependencies(self, started: Collection[str]) -> None:
        """Wait until the started services meet the `depends_on` of all others. Raises as `wait_for_condition`."""
        waiting = [definition for name, definition in self.services.items() if name not in started]
        for container, definition in itertools.product(await self.containers(), waiting):
            dependency = definition.get("depends_on", {}).get(container.service)
            if container.service in started and dependency is not None and dependency.get("required", True):
                await wait_for_condition(self.engine.docker, container.id, container.service, dependency["condition"])


async def wait_for_condition(docker: Docker, container_id: str, service: str, condition: str) -> None:
    """Wait until a container meets a condition of `depends_on`. Raises `HostEnvironmentError` if it fails to."""
    deadline = time.monotonic() + SLOW_COMMAND_SECONDS
    while condition != "service_started":
        state = (await docker.inspect(container_id))[0].state
        health = "healthy" if state.health is None else state.health.status
        if condition == "service_healthy":
            is_pending = state.running and health == "starting"
            is_met = state.running and health == "healthy"
        else:
            is_pending = state.running
            is_met = not state.running and state.exit_code == 0
        if is_met:
            return
        if not is_pending or time.monotonic() > deadline:
            problem = "has not become ready" if state.running else f"has exited with the code {state.exit_code}"
            raise HostEnvironmentError(
                f"the service {service} {problem}", hint=f"see why with `docker compose up {service}`"
            )
        await asyncio.sleep(_HEALTH_POLL_SECONDS)


async def _read_model(docker: Docker, arguments: Sequence[str], *services: str) -> Json:
    try:
        output = await docker.run("compose", *arguments, "config", "--format=json", *services)
        model: Json = json.loads(output.replace(b"$$", b"$"))  # Compose escapes its output for another interpolation.
    except (DockerFailed, ValueError) as error:
        raise UsageError(
            f"Compose cannot read the project: {error.output if isinstance(error, DockerFailed) else 'no JSON'}",
            hint="run this in the project's folder, or name its files as in --compose-options '-f FILE'",
        ) from None
    return {"services": {}} | model
