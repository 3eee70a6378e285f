"""The definitions of proxies and of their faults. Nothing here performs I/O.

- `proxy_spec` specifies proxies and faults for the proxy process, and `temporary` those of a captured program.
- `redirects` has the messages about the redirects of running programs.
- `fault_parameters` and `sql_parameters` select the connections, requests and statements that a fault affects.
- `provider_errors` holds the error responses of well-known APIs, which a fault can imitate.
- `kubelet_probes` describes the health probes of Kubernetes, which can be exempt from faults.
"""
