"""Starts a Kubernetes cluster of one node in its own Linux namespaces, with cluster DNS and a default storage class.

Kubernetes, etcd and CoreDNS come from conda-forge, and the container runtime from Debian. No image is pulled, and no
packet leaves the node. The namespaces keep the cluster apart from the machine, but they are no sandbox: a privileged
pod is root on the machine. Each component writes `PROGRAM.log` in the node's folder.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import psutil

from raftchaos.faults.netstack import netns
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.control_plane import NODE_ADDRESS, ControlPlane, program
from tests.support.real_kubernetes.images import BUSYBOX_IMAGE
from tests.support.real_kubernetes.kubectl import Json, Kubectl

_NODE_NAME: Final = "node1"
_POD_NETWORK: Final = "10.88.0.0/24"
_CGROUP_ROOT: Final = Path("/sys/fs/cgroup")
_CPU_SHARES: Final = 20 * 1024
"""The cluster's CPU weight. By default, the whole cluster would get as much as one process of another test, 1024."""
_VOLUME_COUNT: Final = 12
"""The number of persistent volumes. Each installation of raftchaos uses up three, and a lost volume one."""
_START_TIMEOUT_SECONDS: Final = 180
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
_COREDNS_CONFIG: Final = """
cluster.local {{
    bind {address}
    kubernetes {{
        kubeconfig {kubeconfig} test
    }}
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""
"""CoreDNS runs as a process of the node instead of as a pod, so that a drain leaves it alone."""


def missing_node_requirement() -> str:
    """Return what this machine lacks to run the node, or "" if it lacks nothing."""
    for name, package in _DEBIAN_PACKAGES.items():
        if shutil.which(name) is None:
            return f"{name} (Debian's {package})"
    if not (_CGROUP_ROOT / "memory").is_dir():
        return "cgroup v1, or a cluster in RAFTCHAOS_TEST_KUBECONFIG (see docs/development/tests.md)"
    return ""


class LocalNode:
    """A node that runs the control plane and all pods. Call `stop` even if `start` fails."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.control_plane = ControlPlane(folder, NODE_ADDRESS, api_port=6443, etcd_port=2379, etcd_peer_port=2380)
        self._cgroups: list[Path] = []
        self._unshare: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start all components, and wait until the node is ready and can import images."""
        self._folder.mkdir()
        self.control_plane.write_files()
        self._write_node_configuration()
        self._start_init()
        self._supervise(self.control_plane.etcd_command())
        self._supervise(self.control_plane.api_server_command())
        self._supervise(["containerd", "--config=containerd.toml"])
        client = Kubectl(self.control_plane.kubeconfig, self.network, self._folder)
        self._wait_for(client, "get", "--raw=/readyz")
        for command in self._api_client_commands():
            self._supervise(command)
        for number in range(_VOLUME_COUNT):
            (self._folder / "var" / "lib" / "volumes" / str(number)).mkdir(parents=True)
        client.apply(*_storage_resources())
        self._wait_for(client, "wait", f"node/{_NODE_NAME}", "--for=condition=Ready", "--timeout=5s")
        self._wait_for(client, "get", "serviceaccount/default")

    def stop(self) -> None:
        """Kill all processes of the node, and delete its cgroups and images."""
        if self._unshare is not None:
            assert self._unshare.stdin is not None
            self._unshare.stdin.close()
            for cgroup in self._cgroups:
                for state in cgroup.rglob("freezer.state"):  # A frozen process does not die.
                    with contextlib.suppress(FileNotFoundError):
                        state.write_text("THAWED")
            self._unshare.wait(60)
        wait_until(self._remove_cgroups, 60, "the cgroups of the node are removed", 0.2)
        if (self._folder / "var" / "lib").exists():  # pytest keeps temporary directories, and images are large.
            shutil.rmtree(self._folder / "var" / "lib")

    @property
    def network(self) -> netns.NetNamespace:
        """The node's network namespace."""
        return netns.namespace_of_process(self._init().pid)

    def import_command(self) -> list[str]:
        """Return the command that imports the image archive whose path is appended to it."""
        socket_path = f"/proc/{self._init().pid}/root{_CONTAINERD_SOCKET}"
        return ["ctr", f"--address={socket_path}", "--namespace=k8s.io", "images", "import"]

    def run(self, *command: str) -> None:
        """Run a command that sees the node's mounts."""
        subprocess.run(["nsenter", f"--target={self._init().pid}", "--mount", *command], check=True, timeout=60)

    def kill_api_server(self) -> None:
        """Send SIGKILL to the API server. The node's init process starts it again."""
        (api_server,) = (child for child in self._init().children() if child.name() == "kube-apiserver")
        api_server.kill()

    def _init(self) -> psutil.Process:
        assert self._unshare is not None
        assert self._unshare.poll() is None, (self._folder / "init.log").read_text()
        return psutil.Process(self._unshare.pid).children()[0]

    def _start_init(self) -> None:
        self._create_cgroups()
        # The cgroups that a process is in become the root of its new cgroup namespace, so it joins them first.
        join_cgroups = 'while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs"; shift; done; shift; exec "$@"'
        namespaces = ["--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts"]
        unshare = ["unshare", *namespaces, "--fork", "--kill-child", "--mount-proc"]
        init = [sys.executable, "-I", str(Path(__file__).with_name("node_init.py")), _NODE_NAME, NODE_ADDRESS]
        with (self._folder / "init.log").open("wb") as log:
            self._unshare = subprocess.Popen(
                ["sh", "-ec", join_cgroups, "sh", *self._cgroups, "--", *unshare, *init],
                cwd=self._folder,
                env={"PATH": os.environ["PATH"], "HOME": str(self._folder)},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        wait_until(self._init, _START_TIMEOUT_SECONDS, "the node's init process runs")

    def _supervise(self, command: list[str]) -> None:
        """Ask the init process to keep a command running."""
        assert self._unshare is not None
        assert self._unshare.stdin is not None
        self._unshare.stdin.write(f"{json.dumps(command)}\n".encode())

    def _wait_for(self, client: Kubectl, *words: str) -> None:
        """Wait until a kubectl command succeeds, but fail at once if the init process has exited."""
        description = f"`kubectl {' '.join(words)}` succeeds; the logs are in {self._folder}"
        wait_until(lambda: self._init() and client.succeeds(*words), _START_TIMEOUT_SECONDS, description, 0.5)

    def _create_cgroups(self) -> None:
        """Create a cgroup for the node in each v1 hierarchy, below the cgroup of this process."""
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, own_path = line.split(":", 2)
            parent = _CGROUP_ROOT / (controllers.removeprefix("name=") or "unified") / own_path.lstrip("/")
            if not parent.is_dir():
                continue
            cgroup = parent / f"kubernetes-node-{os.getpid()}"
            cgroup.mkdir()
            self._cgroups.append(cgroup)
            if "cpu" in controllers.split(","):
                (cgroup / "cpu.shares").write_text(str(_CPU_SHARES))
            if "cpuset" in controllers.split(","):  # A new cpuset is empty, and accepts no process.
                for name in ("cpuset.cpus", "cpuset.mems"):
                    (cgroup / name).write_text((parent / name).read_text())

    def _remove_cgroups(self) -> bool:
        """Remove the node's cgroups and return True. Raises `OSError` while one of them still has a process."""
        for cgroup in self._cgroups:
            for path, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(path)
        return True

    def _api_client_commands(self) -> list[list[str]]:
        """Return the command lines of the components that need a running API server."""
        kubeconfig = f"--kubeconfig={self.control_plane.kubeconfig}"
        single_instance = ["--leader-elect=false", "--secure-port=0"]
        return [
            [
                program("kube-controller-manager"),
                kubeconfig,
                *single_instance,
                f"--root-ca-file={self.control_plane.certificate}",
                "--flex-volume-plugin-dir=/var/lib/volume-plugins",
            ],
            [program("kube-scheduler"), kubeconfig, *single_instance],
            [program("kubelet"), kubeconfig, "--config=kubelet.json", f"--node-ip={NODE_ADDRESS}"],
            [
                program("kube-proxy"),
                kubeconfig,
                f"--cluster-cidr={_POD_NETWORK}",
                # With zero, kube-proxy leaves the machine's settings for connection tracking alone.
                "--conntrack-max-per-core=0",
                "--conntrack-tcp-timeout-established=0",
                "--conntrack-tcp-timeout-close-wait=0",
            ],
            [program("coredns"), "-conf=Corefile"],
        ]

    def _write_node_configuration(self) -> None:
        folder = self._folder
        (folder / "containerd.toml").write_text(_CONTAINERD_CONFIG.format(sandbox_image=BUSYBOX_IMAGE, folder=folder))
        coredns = _COREDNS_CONFIG.format(address=NODE_ADDRESS, kubeconfig=self.control_plane.kubeconfig)
        (folder / "Corefile").write_text(coredns)
        addresses = {"type": "host-local", "subnet": _POD_NETWORK, "routes": [{"dst": "0.0.0.0/0"}]}
        bridge = {"type": "bridge", "isGateway": True, "hairpinMode": True, "ipam": addresses}
        (folder / "cni").mkdir()
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        (folder / "cni" / "pods.conflist").write_text(json.dumps(network))
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{_CONTAINERD_SOCKET}",
            "clusterDNS": [NODE_ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "volumePluginDir": "/var/lib/volume-plugins",
            # Only the node's own network reaches the kubelet.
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


def _storage_resources() -> list[Json]:
    """Return a default storage class with `local` volumes, which honor `fsGroup` as the disks of a cloud do."""
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
    }
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [_NODE_NAME]}]}
    volumes = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"volume-{number}"},
            "spec": {
                "storageClassName": "local",
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/var/lib/volumes/{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
            },
        }
        for number in range(_VOLUME_COUNT)
    ]
    return [storage_class, *volumes]
