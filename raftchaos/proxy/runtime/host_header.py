"""The `Host` header for an `https://` upstream, whose clients address their requests to the proxy.

The service expects its own name in that header. If the client has signed the header, however, any change would make the
service refuse the request, so the header passes as it is.
"""

import re
from typing import Final
from urllib.parse import unquote_to_bytes

from raftchaos.proxy.catalog.http_modify import HttpModifyParameters
from raftchaos.proxy.faults.base.http_edit import EditSpec
from raftchaos.proxy.faults.http_modify import HttpModify
from raftchaos.proxy.wire.http1 import RequestHead

_SIGNED_HEADER_LIST: Final = re.compile(rb'signedheaders=([^,&\s]*)|\bheaders="([^"]*)')
"""The list in AWS Signature Version 4, which other clouds have adopted, or in draft-cavage-http-signatures."""
_HOST_COMPONENT: Final = re.compile(rb'"(?:host|@authority|@target-uri)"')
"""The components of an HTTP message signature (RFC 9421) that contain the host."""


class HostHeaderRewriter(HttpModify):
    """Sets the `Host` header of each request to the service's name, unless the header is signed."""

    def __init__(self, host: str) -> None:
        super().__init__(HttpModifyParameters(direction="upstream", set_headers={"Host": host}), 0)

    def edit_spec_for(self, request: RequestHead) -> EditSpec:
        return EditSpec() if _is_host_signed(request) else self.edit_spec


def _is_host_signed(request: RequestHead) -> bool:
    """Return whether a signature, in a header or in a presigned URL, declares that it covers the host."""
    signatures = [unquote_to_bytes(request.target.partition(b"?")[2])]
    for name, value in request.headers:
        if name.lower() == b"signature-input" and _HOST_COMPONENT.search(value):
            return True
        if name.lower() in (b"authorization", b"signature"):
            signatures.append(value)
    return any(
        b"host" in (*semicolon_list.split(b";"), *space_list.split())
        for signature in signatures
        for semicolon_list, space_list in _SIGNED_HEADER_LIST.findall(signature.lower())
    )
