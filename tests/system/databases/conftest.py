"""The servers whose rows the tests read."""

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.support.read_databases import ReadService, SqlServer, read_service, sql_server


@pytest.fixture(scope="session", params=["postgresql", "mariadb", "mysql"])
def any_server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqlServer]:
    with sql_server(request.param, tmp_path_factory.mktemp(request.param)) as server:
        yield server


@pytest.fixture
async def service(any_server: SqlServer) -> AsyncIterator[ReadService]:
    async with read_service(any_server) as new_service:
        yield new_service
