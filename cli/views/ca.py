"""What `status` and `node remove` say about the cluster's certificate authority (CA)."""

from raftchaos.cli.views.output import escape
lazy from raftchaos.client.messages.cluster import ExposedCaKey


def exposed_key_lines(exposure: ExposedCaKey | None) -> list[str]:
    """Return the lines about a key of the CA that a removed node may have kept."""
    if exposure is None:
        return []
    problem = f"the removed node {escape(exposure.node)} may still have the CA's key"
    if exposure.needs_rotation:
        return [
            f"[red]warning[/] {problem}, with which anyone can control the cluster",
            "Run `raftchaos ca rotate`. This CA cannot be replaced automatically without locking out its clients.",
        ]
    return [f"[yellow]note[/] {problem}, so the CA is being replaced; `raftchaos ca show` shows the progress"]
