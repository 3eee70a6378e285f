"""A Kubernetes cluster, in which raftchaos is installed by the commands of docs/guides/kubernetes.md.

By default, the tests start their own cluster (`local_cluster.py`). These variables name another, such as kind or k3d:

- `RAFTCHAOS_TEST_KUBECONFIG` is the path of its kubeconfig file. The tests never use `KUBECONFIG` or `~/.kube/config`,
  because they drain the node and delete namespaces.
- `RAFTCHAOS_TEST_IMPORT_IMAGE` is the command that imports an image archive, such as `kind load image-archive`.

That cluster must be disposable, have one node, and share this machine's kernel, because the tests look at the
processes and networks of its pods.
"""

import contextlib
import json
import os
import shlex
import shutil
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import yaml

from raftchaos._version import VERSION
from raftchaos.faults.machine.pods import pod_pids
from raftchaos.faults.machine.procfs import oldest_pid
from raftchaos.faults.netstack import netns
from raftchaos.faults.spec.resolved import Pod
from tests.support.real_kubernetes import images
from tests.support.real_kubernetes.addresses import IPV4, IpFamily
from tests.support.real_kubernetes.api_server import DEPLOY, ROOT
from tests.support.real_kubernetes.control_plane import missing_program_requirement
from tests.support.real_kubernetes.kubectl import Json, Kubectl
from tests.support.real_kubernetes.local_cluster import local_cluster
from tests.support.real_kubernetes.local_node import LocalNode, missing_node_requirement

_GUIDE: Final = ROOT / "docs" / "guides" / "kubernetes.md"
_UPGRADE_GUIDE: Final = ROOT / "docs" / "guides" / "upgrade.md"
_CHART: Final = DEPLOY.parent / "helm" / "raftchaos"
_KUSTOMIZE_COMMAND: Final = "kubectl apply -k deploy/kubernetes/production"
_KUBECONFIG_VARIABLE: Final = "RAFTCHAOS_TEST_KUBECONFIG"
_IMPORT_VARIABLE: Final = "RAFTCHAOS_TEST_IMPORT_IMAGE"


def missing_pod_cluster_requirement() -> str:
    """Return what this machine lacks to run the pod tests, or "" if it lacks nothing."""
    if os.geteuid() != 0:
        return "root, who may enter the namespaces of pods"
    if not images.RELEASE_ARCHIVE.exists():
        return "the image dist/raftchaos-image.tar, which `make dist` builds"
    if shutil.which("busybox") is None:
        return "busybox (Debian's busybox-static)"
    if _KUBECONFIG_VARIABLE not in os.environ:
        return missing_program_requirement() or missing_node_requirement()
    if _IMPORT_VARIABLE not in os.environ:
        return f"a command in {_IMPORT_VARIABLE}, such as `kind load image-archive`"
    return missing_program_requirement()


@contextlib.contextmanager
def pod_cluster(folder: Path) -> Iterator[PodCluster]:
    """Start a cluster of one node, or use the one that the environment names, and import the images into it."""
    if kubeconfig := os.environ.get(_KUBECONFIG_VARIABLE):
        import_command = shlex.split(os.environ[_IMPORT_VARIABLE])
        cluster = PodCluster(Path(kubeconfig).resolve(), netns.own_namespace(), folder, [import_command])
        cluster.import_standard_images()
        yield cluster
    else:
        with local_pod_cluster(folder, ["node1"], (IPV4,)) as cluster:
            yield cluster


@contextlib.contextmanager
def local_pod_cluster(folder: Path, node_names: Sequence[str], families: tuple[IpFamily, ...]) -> Iterator[PodCluster]:
    """Start a cluster with these nodes and IP families, and import the images into it."""
    with local_cluster(folder, node_names, families) as nodes:
        first_node = nodes[0]
        import_commands = [node.import_command() for node in nodes]
        cluster = PodCluster(
            first_node.control_plane.kubeconfig, first_node.network, folder, import_commands, first_node
        )
        cluster.import_standard_images()
        yield cluster


def container_pid(pod: Json) -> int:
    """Return the ID, on this machine, of the main process of a pod's first container."""
    metadata = pod["metadata"]
    container = pod["spec"]["containers"][0]["name"]
    return oldest_pid(pod_pids(Pod(metadata["namespace"], metadata["name"], metadata["uid"], container, "")))


class PodCluster(Kubectl):
    """A driver for the cluster and for the raftchaos installation in it."""

    def __init__(
        self,
        kubeconfig: Path,
        network: netns.NetNamespace,
        root: Path,
        import_commands: Sequence[Sequence[str]],
        local_node: LocalNode | None = None,
    ) -> None:
        super().__init__(kubeconfig, network, root)
        self.root = root
        """A folder for temporary files."""
        self.local_node = local_node
        """The first node, if the tests have started it themselves."""
        self._import_commands = import_commands
        nodes = [node["metadata"]["name"] for node in self.read("nodes")["items"]]
        assert local_node or len(nodes) == 1, f"found the nodes {nodes}, expected a cluster of one node"
        self.node_name: str = local_node.name if local_node else nodes[0]
        """The name of the first node, which the methods below mean by "the node"."""

    def import_standard_images(self) -> None:
        """Import BusyBox, which is also the sandbox of every pod, and the release image."""
        self.import_image(images.pack_busybox(self.root))
        self.import_image(images.retag_release_image(self.root))

    def import_image(self, archive: Path) -> None:
        """Make the images of an archive available to pods, and delete the archive."""
        for command in self._import_commands:
            self.run(*command, str(archive))
        archive.unlink()

    def peer(self, *words: str, of: str = "raftchaos-0") -> str:
        """Run a `raftchaos` command in the pod of a voter, and return its output."""
        return self.kubectl("-n", "raftchaos", "exec", of, "--", "raftchaos", *words)

    def voters(self) -> set[str]:
        """Return the names of the voters, or none unless they have a quorum."""
        quorum = json.loads(self.peer("status", "-o", "json"))["quorum"]
        return set(quorum["voters"]) if quorum["hasQuorum"] else set()

    def node_peer_pid(self) -> int:
        """Return the process ID of the peer on the node. It shares the node's network and sees the node's folders."""
        selection = ("-l", "app.kubernetes.io/name=raftchaos-node", f"--field-selector=spec.nodeName={self.node_name}")
        (pod,) = self.read("-n", "raftchaos-nodes", "pods", *selection)["items"]
        return container_pid(pod)

    def node_network(self) -> netns.NetNamespace:
        """Return the node's network namespace, from which pods and services are reachable."""
        return netns.namespace_of_process(self.node_peer_pid())

    def install_with_helm(self, image: str = images.RAFTCHAOS_IMAGE) -> None:
        """Install raftchaos with Helm, and wait until all its pods are ready."""
        self._run_script(_commands_of("Install with Helm").replace(f"REGISTRY/raftchaos:{VERSION}", image))
        self.kubectl("label", "--overwrite", "namespace/raftchaos", "pod-security.kubernetes.io/enforce=restricted")
        self.wait_ready()  # Helm tolerates as many unready pods as a rolling update may have.

    def set_helm_values(self, **values: object) -> None:
        """Upgrade the release to these values, with the image that it has, and wait for the voters."""
        (container,) = self.read("-n", "raftchaos", "statefulset/raftchaos")["spec"]["template"]["spec"]["containers"]
        text = json.dumps({"image": container["image"], **values})
        self.run("helm", "upgrade", "chaos", str(_CHART), "-n", "raftchaos", "-f", "-", given=text)
        self.kubectl("-n", "raftchaos", "rollout", "status", "statefulset/raftchaos", "--timeout=5m")

    def install_release_0_4_0(self) -> None:
        """Install 0.4.0 from its own checkout, with its chart and the script of its guide."""
        checkout = self.root / "0.4.0"
        self.import_image(images.build_image_of_0_4_0(checkout))
        guide = checkout / _GUIDE.relative_to(ROOT)
        helm_commands = _commands_of("Install with Helm", guide).replace("REGISTRY/raftchaos:0.4.0", images.IMAGE_0_4_0)
        script = _commands_of("Install", guide).replace(_KUSTOMIZE_COMMAND, helm_commands)
        self.run("bash", "-ec", script, folder=checkout)

    def remove_tokens_of_0_4_0(self) -> None:
        """Revoke and delete the tokens that the installation of 0.4.0 has stored."""
        self._run_script(_commands_of("Remove the Kubernetes tokens of 0.4.0", ROOT / "CHANGELOG.md"))

    def upgrade_with_helm(self, image: str) -> None:
        """Upgrade the CRDs and then the release, and wait until all pods are replaced and ready."""
        self._run_script(_commands_of("Kubernetes", _UPGRADE_GUIDE))
        self.install_with_helm(image)

    def install_with_kustomize(self) -> None:
        """Install the `production` overlay, and wait until all its pods are ready."""
        overlay = self.root / "overlay"
        overlay.mkdir(exist_ok=True)
        name, _, tag = images.RAFTCHAOS_IMAGE.partition(":")
        kustomization = {
            "resources": [os.path.relpath(DEPLOY / "production", overlay)],
            "images": [{"name": "raftchaos", "newName": name, "newTag": tag}],
        }
        (overlay / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        commands = _commands_of("Install with Kustomize")
        self._run_script(commands.replace(_KUSTOMIZE_COMMAND, f"kubectl apply -k {overlay}"))
        self.wait_ready()

    def remove(self) -> None:
        """Remove raftchaos and all its data, whether Helm or Kustomize has installed it."""
        self._run_script(_commands_of("Remove it").replace("--image=busybox", f"--image={images.BUSYBOX_IMAGE}"))

    def wait_ready(self) -> None:
        """Wait until all peers and operators are ready."""
        for name in ("statefulset/raftchaos", "deployment/raftchaos-operator"):
            self.kubectl("-n", "raftchaos", "rollout", "status", name, "--timeout=2m")
        self.kubectl("-n", "raftchaos-nodes", "rollout", "status", "daemonset/raftchaos-node", "--timeout=2m")

    def _run_script(self, script: str) -> None:
        self.run("bash", "-ec", script, folder=ROOT)


def _commands_of(section: str, guide: Path = _GUIDE) -> str:
    """Return the commands in a section of the guide."""
    text = guide.read_text().partition(f"## {section}\n")[2].partition("\n##")[0]
    commands = textwrap.dedent("\n".join(line for line in text.splitlines() if line.startswith("    ")))
    assert commands, f"{guide} has no commands in a section {section!r}"
    return commands
