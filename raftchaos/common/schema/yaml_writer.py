"""Writes documents as YAML that `yaml_loader` reads back unchanged."""

import re
from collections.abc import Sequence
from typing import Any

lazy import yaml

_YAML_NUMBER_PATTERN = r"[-+]?(\.\d+|\d+(\.\d*)?)([eE][-+]?\d+)?|0o[0-7]+"


def as_yaml(documents: Sequence[Any]) -> str:
    """Serialize documents as YAML that `raftchaos run` accepts."""

    class Dumper(yaml.SafeDumper):
        """A dumper that quotes strings such as 12e5, which YAML 1.2 reads as numbers but PyYAML leaves unquoted."""

    Dumper.add_representer(
        str,
        lambda dumper, text: dumper.represent_scalar(
            "tag:yaml.org,2002:str", text, style="'" if re.fullmatch(_YAML_NUMBER_PATTERN, text) else None
        ),
    )
    return str(yaml.dump_all(documents, Dumper=Dumper, sort_keys=False, allow_unicode=True, width=100))
