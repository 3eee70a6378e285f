"""How a pod with an empty data directory finds out whether to found its cluster, and waits until it can join.

All pods of an installation start at once and with the same options. Only the first pod of the StatefulSet may found the
cluster, and only if there is no sign of an earlier one. Otherwise the loss of its volume would split the installation.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from raftchaos.client.endpoints import is_listening
from raftchaos.common.errors import ApiServerFailed, Busy, NoQuorum, OutcomeUnknown, Unreachable
from raftchaos.common.identity.service_accounts import AUTHORITIES_CONFIG_MAP, NAMESPACE, PodAccount
from raftchaos.node.config import PeerSettings
from raftchaos.node.joining.join_addresses import resolve_all

_FIRST_POD_SUFFIX: Final = "-0"
_RETRY_SECONDS: Final = 2.0

LOGGER = logging.getLogger(__name__)


async def join_unless_founder[T](
    settings: PeerSettings, account: PodAccount, request_join: Callable[[], Awaitable[T]]
) -> T | None:
    """Repeat `request_join` until the cluster answers, and return the answer, or None if this pod is to found it.

    Raises:
        RaftchaosError: If the cluster refuses the pod.
    """
    last_problem = None
    while True:
        try:
            return None if await _is_founder(settings, account) else await request_join()
        except (ApiServerFailed, Unreachable, NoQuorum, Busy, OutcomeUnknown) as error:
            if error.message != last_problem:
                LOGGER.info("waiting to join: %s", error.message)
            if isinstance(error, Unreachable) and last_problem is None and _may_found(settings):
                LOGGER.warning(
                    "this pod has no data, but its cluster was created before. If the data of all voters is lost, "
                    "start a new cluster with `kubectl -n %s delete configmap %s`",
                    NAMESPACE,
                    AUTHORITIES_CONFIG_MAP,
                )
            last_problem = error.message
        await asyncio.sleep(_RETRY_SECONDS)


def _may_found(settings: PeerSettings) -> bool:
    return settings.name.endswith(_FIRST_POD_SUFFIX) and not settings.observer


async def _is_founder(settings: PeerSettings, account: PodAccount) -> bool:
    if not _may_found(settings) or await asyncio.to_thread(account.read_authorities) is not None:
        return False
    # A peer listens only once it has a cluster, whose leader may be about to publish the CA.
    return not await _is_any_listening(settings.join)


async def _is_any_listening(addresses: Sequence[str]) -> bool:
    peer_addresses = []
    for address in addresses:
        with contextlib.suppress(Unreachable):  # A new Service has no addresses yet.
            peer_addresses += await resolve_all(address)
    return any(await asyncio.gather(*map(is_listening, peer_addresses)))
