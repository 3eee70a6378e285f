"""The probers, which perform the checks of the probe types.

`base` defines `Prober`. `simple` runs any type whose declaration has a `check` function, such as `tcp`.
`kept_connection` serves the `http` probe, and `http2_connection` the `grpc` probe.

Each other module is named after a type that needs more, such as a session, a privileged operation or the results of
earlier checks. It names its class `PROBER`, and is found automatically.
"""
