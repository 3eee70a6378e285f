"""The entries that a scan counts as jobs, in a real Redis."""

from collections.abc import Iterator

import pytest
from redis import Redis

from raftchaos.scan.databases.broker import BrokerRefused, RedisLogin, classify_entries, count_new_entries, read_entries
from raftchaos.scan.databases.passwords import Passwords
from raftchaos.scan.history.later_state import NewEntries
from tests.support.services.real_servers import redis

pytestmark = pytest.mark.servers


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with redis(tmp_path_factory.mktemp("redis")) as redis_port:
        yield redis_port


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["LPUSH celery job"], NewEntries(waiting=1)),
        (["LPOP earlier", "LPUSH earlier job"], NewEntries(waiting=1)),
        (["LPUSH earlier earlier-job"], NewEntries(waiting=1)),
        (["ZADD bull:email-worker:delayed 1 job"], NewEntries(waiting=1)),
        (["ZADD deadlines 1 job"], NewEntries(waiting=1)),
        (["XGROUP CREATE jobs group 0 MKSTREAM", "XADD jobs * job 1"], NewEntries(waiting=1)),
        (["ZADD rq:failed:default 1 job"], NewEntries(failed=1)),
        (["XADD jobs:dead-letters * job 1"], NewEntries(failed=1)),
        (["HSET mail:failed 7 job", "HSET sessions:7 user ann"], NewEntries(failed=1)),
        (["SADD rq:workers one", "ZADD bull:mail:completed 1 job", "XADD events * a 1", "SET a 1"], NewEntries()),
    ],
)
async def test_new_members_of_collections_count_as_jobs(port: int, commands: list[str], expected: NewEntries) -> None:
    address = f"127.0.0.1:{port}"
    with Redis(port=port, db=3) as client:
        client.flushall()
        client.lpush("earlier", "earlier-job")
        before = await read_entries(address, RedisLogin())
        for command in commands:
            client.execute_command(*command.split())
    after = await read_entries(address, RedisLogin())

    assert before is not None
    assert after is not None
    assert classify_entries(count_new_entries(before, after)) == expected


async def test_a_password_is_taken_only_from_settings_that_name_the_redis(tmp_path) -> None:
    with redis(tmp_path) as port, Redis(port=port) as client:
        client.config_set("requirepass", "planted")
        address = f"127.0.0.1:{port}"

        def login(settings: dict[str, str]) -> RedisLogin:
            return Passwords(lambda: [settings], {"RAFTCHAOS_DATABASE_PASSWORD_3306": "of the database"}).redis_login(
                [address]
            )

        assert await read_entries(address, login({"BROKER_URL": f"redis://:planted@localhost:{port}/1"})) == {}
        with pytest.raises(BrokerRefused):
            await read_entries(address, login({"BROKER_URL": "redis://:planted@localhost:1/1"}))
