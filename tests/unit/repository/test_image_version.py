"""Tests that the manifests name the image of this release."""

import re
from pathlib import Path

from raftchaos._version import VERSION

DEPLOY = Path(__file__).parents[3] / "deploy"
IMAGE_TAG = re.compile(r"(?:image: raftchaos:?|newTag: |appVersion: )([\w.]*)")


def test_every_manifest_pins_the_image_to_this_version() -> None:
    files = [*DEPLOY.glob("kubernetes/*/*.yaml"), *DEPLOY.glob("helm/raftchaos/*.yaml"), *DEPLOY.glob("compose/*.yaml")]
    assert {tag for file in files for tag in IMAGE_TAG.findall(file.read_text())} == {VERSION}
