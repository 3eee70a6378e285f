"""The proxies of this node. Their traffic passes through another process, which `raftchaos.proxy` implements.

- `proxy_manager` keeps that process in line with the stored configuration, which `proxy_config` defines.
- `temporary_proxies` has the leases on the proxies of programs whose connections are captured.
- `port_check` tries new addresses before a reload.
"""
