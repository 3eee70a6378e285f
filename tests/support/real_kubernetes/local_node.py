"""One node of the test cluster, with a container runtime, a kubelet and kube-proxy in Linux namespaces of its own.

The namespaces keep the node apart from the machine, but they are no sandbox: a privileged pod is root on the machine.
Each component writes `PROGRAM.log` in the node's folder.
"""

import json
import os
import secrets
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import psutil

from raftchaos.faults.netstack import netns
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.control_plane import ControlPlane, program
from tests.support.real_kubernetes.images import BUSYBOX_IMAGE
from tests.support.real_kubernetes.node_cgroups import NodeCgroups

START_TIMEOUT_SECONDS: Final = 180
_CONTAINERD_SOCKET: Final = "/run/containerd/containerd.sock"
_DEBIAN_PACKAGES: Final = {
    "containerd": "containerd",
    "runc": "runc",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "iptables": "iptables",
    "conntrack": "conntrack",
    "ip": "iproute2",
}

_CONTAINERD_CONFIG: Final = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"] # It would create /opt/containerd on the machine.
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{sandbox_image}"
# The machine may itself be a container, which can neither load AppArmor profiles nor lower OOM scores.
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni"}}
"""


def missing_node_requirement() -> str:
    """Return what this machine lacks to run the node, or "" if it lacks nothing."""
    for name, package in _DEBIAN_PACKAGES.items():
        if shutil.which(name) is None:
            return f"{name} (Debian's {package})"
    return ""


class LocalNode:
    """A node with a number from 1. Call `stop` even if `boot` fails."""

    def __init__(self, folder: Path, control_plane: ControlPlane, number: int, name: str) -> None:
        self.folder = folder
        self.control_plane = control_plane
        self.number = number
        self.name = name
        self.host_name = f"node{number}"
        """The value of the label `kubernetes.io/hostname`, for which `name` may be too long."""
        self._cgroups = NodeCgroups(f"kubernetes-node-{secrets.token_hex(4)}")
        self._unshare: subprocess.Popen[bytes] | None = None

    def boot(self) -> None:
        """Create the node's namespaces and network, and start its container runtime."""
        self.folder.mkdir(exist_ok=True)
        self._write_configuration()
        self._start_init()
        self._cgroups.make_room_for_pods()
        self.supervise(["containerd", "--config=containerd.toml"])

    def join(self) -> None:
        """Start the kubelet and kube-proxy, which need a running API server."""
        families = self.control_plane.families
        addresses = [family.node_address(self.number) for family in families]
        common = [f"--kubeconfig={self.control_plane.kubeconfig}", f"--hostname-override={self.name}"]
        label = f"--node-labels=kubernetes.io/hostname={self.host_name}"
        self.supervise(
            [program("kubelet"), *common, "--config=kubelet.json", f"--node-ip={','.join(addresses)}", label]
        )
        self.supervise(
            [
                program("kube-proxy"),
                *common,
                f"--cluster-cidr={','.join(family.pods for family in families)}",
                # With zero, kube-proxy leaves the machine's settings for connection tracking alone.
                "--conntrack-max-per-core=0",
                "--conntrack-tcp-timeout-established=0",
                "--conntrack-tcp-timeout-close-wait=0",
            ]
        )

    def stop(self) -> None:
        """Kill all processes of the node, and delete its cgroups and images."""
        if self._unshare is not None:
            assert self._unshare.stdin is not None
            self._unshare.stdin.close()
            self._cgroups.thaw()
            self._unshare.wait(60)
        wait_until(self._cgroups.remove, 60, "the cgroups of the node are removed", 0.2)
        if (self.folder / "var" / "lib").exists():  # pytest keeps temporary directories, and images are large.
            shutil.rmtree(self.folder / "var" / "lib")

    @property
    def pid(self) -> int:
        """The ID of the node's init process. Fails the test if that has exited."""
        return self._init().pid

    @property
    def network(self) -> netns.NetNamespace:
        """The node's network namespace."""
        return netns.namespace_of_process(self.pid)

    def import_command(self) -> list[str]:
        """Return the command that imports the image archive whose path is appended to it."""
        socket_path = f"/proc/{self.pid}/root{_CONTAINERD_SOCKET}"
        return ["ctr", f"--address={socket_path}", "--namespace=k8s.io", "images", "import"]

    def run(self, *command: str) -> None:
        """Run a command that sees the node's mounts and network."""
        subprocess.run(["nsenter", f"--target={self.pid}", "--mount", "--net", *command], check=True, timeout=60)

    def supervise(self, command: list[str]) -> None:
        """Ask the init process to keep a command running."""
        assert self._unshare is not None
        assert self._unshare.stdin is not None
        self._unshare.stdin.write(f"{json.dumps(command)}\n".encode())

    def kill_api_server(self) -> None:
        """Send SIGKILL to the API server. The node's init process starts it again."""
        (api_server,) = (child for child in self._init().children() if child.name() == "kube-apiserver")
        api_server.kill()

    def _init(self) -> psutil.Process:
        assert self._unshare is not None
        assert self._unshare.poll() is None, (self.folder / "init.log").read_text()
        return psutil.Process(self._unshare.pid).children()[0]

    def _start_init(self) -> None:
        self._cgroups.create()
        # The cgroups that a process is in become the root of its new cgroup namespace, so it joins them first.
        join_cgroups = 'while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs"; shift; done; shift; exec "$@"'
        namespaces = ["--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts"]
        unshare = ["unshare", *namespaces, "--fork", "--kill-child", "--mount-proc"]
        interfaces = [family.node_interface(self.number) for family in self.control_plane.families]
        init = [sys.executable, "-I", str(Path(__file__).with_name("node_init.py")), self.host_name, *interfaces]
        with (self.folder / "init.log").open("wb") as log:
            self._unshare = subprocess.Popen(
                ["sh", "-ec", join_cgroups, "sh", *self._cgroups.paths, "--", *unshare, *init],
                cwd=self.folder,
                env={"PATH": os.environ["PATH"], "HOME": str(self.folder)},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        ready = self.folder / "ready"
        wait_until(lambda: self._init() and ready.exists(), START_TIMEOUT_SECONDS, "the node's init process is ready")

    def _write_configuration(self) -> None:
        folder = self.folder
        families = self.control_plane.families
        (folder / "containerd.toml").write_text(_CONTAINERD_CONFIG.format(sandbox_image=BUSYBOX_IMAGE, folder=folder))
        addresses = {
            "type": "host-local",
            "ranges": [[{"subnet": family.pod_network(self.number)}] for family in families],
            "routes": [{"dst": family.default_route} for family in families],
        }
        bridge = {"type": "bridge", "isGateway": True, "hairpinMode": True, "ipam": addresses}
        (folder / "cni").mkdir()
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        (folder / "cni" / "pods.conflist").write_text(json.dumps(network))
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{_CONTAINERD_SOCKET}",
            "clusterDNS": [families[0].node_address(1)],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "volumePluginDir": "/var/lib/volume-plugins",
            # Only the cluster's own network reaches the kubelet.
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            # The machine's swap and full disks are not the cluster's concern, and a deleted image cannot be pulled.
            "failSwapOn": False,
            "evictionHard": {"memory.available": "10Mi"},
            "imageGCHighThresholdPercent": 100,
            # By default, a container that has exited twice waits for ten seconds, and then for ever longer.
            "featureGates": {"KubeletCrashLoopBackOffMax": True},
            "crashLoopBackOff": {"maxContainerRestartPeriod": "4s"},
        }
        (folder / "kubelet.json").write_text(json.dumps(kubelet))
