"""The applications of the suite. Each module defines one `APPLICATION`."""

from tests.applications.catalog import (
    gitea,
    ihatemoney,
    kinto,
    mlflow,
    oscar,
    parse_server,
    pretix,
    roundcube,
    synapse,
    verdaccio,
    wagtail,
)

APPLICATIONS = tuple(module.APPLICATION for module in (gitea, mlflow, parse_server, synapse, verdaccio, wagtail))
"""The applications that have experiments."""
SCANNED_APPLICATIONS = (*APPLICATIONS, ihatemoney.APPLICATION, kinto.APPLICATION)
FLOW_APPLICATIONS = (pretix.APPLICATION, oscar.APPLICATION, roundcube.APPLICATION)
"""The applications that are scanned with flows, the slowest first."""
