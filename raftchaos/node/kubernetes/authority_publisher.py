"""Publishes the cluster's certificate authorities (CAs) in Kubernetes, from where its pods learn whom to trust."""

import asyncio
import logging
from typing import Final

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.identity.service_accounts import AUTHORITIES_CONFIG_MAP, PodAccount
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event, watch_state

_CHECK_INTERVAL_SECONDS: Final = 10.0  # A ConfigMap that somebody has deleted or changed is repaired after this time.

log = logging.getLogger(__name__)


async def keep_authorities_published(peer: PeerContext, account: PodAccount) -> None:
    """Keep the ConfigMap equal to the CAs of the replicated state whenever this peer leads, until cancelled."""
    changed = watch_state(peer, lambda state: state.access.authorities)
    while True:
        changed.clear()
        authorities = "".join(authority.certificate for authority in peer.state.access.authorities.values())
        if authorities and peer.log.status().leader_ready:
            try:
                await asyncio.to_thread(_publish, account, authorities)
            except ApiServerFailed as error:
                log.warning("cannot publish the CA, which new pods need to join: %s", error)
        await wait_for_event(changed, _CHECK_INTERVAL_SECONDS)


def _publish(account: PodAccount, authorities: str) -> None:
    if account.read_authorities() != authorities:
        account.publish_authorities(authorities)
        log.info("published the CA in the ConfigMap %s", AUTHORITIES_CONFIG_MAP)
