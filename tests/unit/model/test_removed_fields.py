"""Tests of the error for a document that uses a field which no longer exists."""

from __future__ import annotations

import pytest

from raftchaos.errors import InvalidDocument
from raftchaos.model.loader import load_files, resolve

DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: old}
spec:
  explore: {entry: shop, proxies: [payments]}
"""


@pytest.mark.parametrize("steps", ["", "  steps: [{name: slow, scenario: latency}]\n"])
def test_a_document_with_explore_is_pointed_to_the_scan(steps: str) -> None:
    with pytest.raises(InvalidDocument, match=r"spec\.explore.*removed.*`raftchaos scan`"):
        resolve(load_files([("old.yaml", DOCUMENT + steps)]))
