"""Tests that an injection tells a namespace that is gone from other errors, so that its run can move to a new pod."""

import asyncio
import subprocess

import pytest

from raftchaos.common.errors import TargetNoLongerExists
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.redirect.plan import RedirectPlan
from raftchaos.faults.redirect.shared import SharedRedirect
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.traffic import Client, Selection, Traffic
from raftchaos.proxy.spec.proxy_spec import FaultSpec

GONE = NetNamespace(inode=1, path="/proc/0/ns/net", pod="shop/cart-1")


def test_an_interception_cannot_begin(tmp_path):
    plan = RedirectPlan(Selection(service="cart", dependency="cache"), Traffic(Client(GONE), frozenset()))
    redirect = SharedRedirect(plan, None, None, tmp_path, frozenset, allows_link_local=False)

    with pytest.raises(TargetNoLongerExists, match="of the pod shop/cart-1 is gone"):
        asyncio.run(redirect.attach(FaultSpec("run", "redis_error", plan.name, {}, seed=1, lease_end=1.0)))


def test_the_interfaces_cannot_be_listed():
    with pytest.raises(TargetNoLongerExists, match="of the pod shop/cart-1 is gone"):
        target_resolver.list_interfaces(GONE)


def test_the_namespace_of_a_process_that_has_exited_cannot_be_found():
    with subprocess.Popen(["true"]) as process:
        pass

    with pytest.raises(TargetNoLongerExists):
        target_resolver.resolve_namespace(target_resolver.Namespace(pid=process.pid))
