"""Decide which of the discovered services belong to the platform, so that `raftchaos init --all` leaves them out.

Their faults would test no user's code, and could cut off the people and tools that watch the experiments. They are
known only by their names, so `init` lists what it leaves out, and `init --service` accepts any of them.
"""

import fnmatch
import re
from typing import Final

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common.schema.names import SYSTEM_NAMESPACES
from raftchaos.faults.results.inventory import OWN_SERVICE, ServiceKind
from raftchaos.faults.results.service_map import MappedService

_OPERATING_SYSTEM: Final = """
    systemd systemd-* init dbus dbus-* cron crond atd NetworkManager dhclient dhcpcd avahi-daemon cups cupsd
    chrony chronyd ntp ntpd ntpsec rsyslog rsyslogd syslog-ng auditd nscd nslcd sssd sssd_* rpcbind rpc.* rpc-* iscsid
    dnsmasq unbound postfix postfix@* exim exim4 snapd packagekit packagekitd fwupd apt apt-*
    unattended-upgrade* dnf yum
"""
_REMOTE_ACCESS: Final = "ssh sshd sshd-* autossh tailscaled openvpn openvpn@* teleport"
_CONTAINER_PLATFORM: Final = """
    docker dockerd docker-proxy containerd containerd-* crio podman conmon rootlesskit slirp4netns pasta
    kubelet kube-* k3s k3s-* rke2-* flanneld calico-* cilium-*
"""
_HOST_AGENTS: Final = """
    cloud-init amazon-ssm-agent google-guest-agent google_guest_agent walinuxagent waagent
    puppet chef-client salt-minion
    prometheus prometheus-* alertmanager *_exporter *-exporter grafana-agent alloy promtail telegraf collectd
    datadog-agent* zabbix-agent* zabbix_agent* filebeat metricbeat fluent-bit fluentd otelcol*
"""
_INTERACTIVE_CLIENTS: Final = "bash sh curl wget nc socat git git-* kubectl psql redis-cli mongosh"
_TUNNELS: Final = frozenset({"ssh", "autossh", "socat", "nc"})
_PATTERNS: Final = " ".join(
    (_OPERATING_SYSTEM, _REMOTE_ACCESS, _CONTAINER_PLATFORM, _HOST_AGENTS, _INTERACTIVE_CLIENTS)
).split()
_SYSTEM_NAME: Final = re.compile("|".join(map(fnmatch.translate, _PATTERNS)))


def is_system_program(service: SeenService | MappedService) -> bool:
    """Return whether a service is part of the operating system, of Kubernetes, or of their usual tools."""
    if service.kind is ServiceKind.WORKLOAD and service.name.partition("/")[0] in SYSTEM_NAMESPACES:
        return True
    name = service.name.rpartition("/")[2]
    return _SYSTEM_NAME.match(name) is not None


def is_tunnel(service: SeenService) -> bool:
    """Return whether a service is a system program that passes the calls of its clients on to another service."""
    return service.name in _TUNNELS


def is_raftchaos(service: SeenService | MappedService) -> bool:
    """Return whether a service is raftchaos itself, or lies in its namespace or Compose project."""
    return OWN_SERVICE in service.name.split("/")
