"""The `http_modify` fault, which changes the status, headers or body of HTTP responses or requests."""

from typing import ClassVar

from raftchaos.proxy.catalog.http_modify import HttpModifyParameters
from raftchaos.proxy.faults.base.http_edit import EditSpec, HttpEditFault
from raftchaos.proxy.toxics.toxic import DIRECTIONS


class HttpModify(HttpEditFault):
    """Translates the parameters into an `EditSpec`, which the base class applies to the selected messages."""

    type: ClassVar[str] = "http_modify"

    def __init__(self, parameters: HttpModifyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        (self.direction,) = DIRECTIONS[parameters.direction]
        self.edit_spec = EditSpec(
            status=parameters.status_code,
            set_headers=[(name.encode(), value.encode()) for name, value in (parameters.set_headers or {}).items()],
            remove_headers=[name.encode() for name in parameters.remove_headers or ()],
            body=None if parameters.body is None else parameters.body.encode(),
            keep_bytes=parameters.keep_bytes,
            corrupt_rate=parameters.corrupt_rate,
            needs_decoding=parameters.body is None and (parameters.keep_bytes, parameters.corrupt_rate) != (None, None),
        )
