"""The internal `redirect` fault. A redirect ends with the last fault on its proxy, so this one keeps it in place."""

from typing import ClassVar

from raftchaos.proxy.catalog.redirect import RedirectParameters
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault


class Redirect(TrafficFault):
    """A fault that leaves all connections on their fast paths."""

    type: ClassVar[str] = "redirect"
    acts_on_traffic: ClassVar[bool] = False

    def __init__(self, parameters: RedirectParameters, seed: int) -> None:
        super().__init__(parameters, seed)

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        return None
