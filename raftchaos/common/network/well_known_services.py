"""Well-known services: kinds of servers, such as Redis, that can be recognized by their port or their program."""

from collections.abc import Iterable
from typing import Final

SERVICES_BY_PORT: Final = {
    25: "SMTP",
    389: "LDAP",
    587: "SMTP",
    1025: "SMTP",  # Mailpit, MailHog and MailDev
    1433: "SQL Server",
    1521: "Oracle",
    2181: "ZooKeeper",
    2379: "etcd",
    2525: "SMTP",
    3306: "MySQL",
    3900: "S3",  # Garage
    4222: "NATS",
    5432: "PostgreSQL",
    5672: "RabbitMQ",
    6379: "Redis",
    8123: "ClickHouse",
    8333: "S3",  # SeaweedFS
    9000: "S3",  # MinIO, whose port most other S3 servers have adopted
    9042: "Cassandra",
    9092: "Kafka",
    9200: "Elasticsearch",
    11211: "Memcached",
    26379: "Redis Sentinel",
    27017: "MongoDB",
}
"""Well-known services by their default port."""

_SERVICES_BY_PROGRAM: Final = {
    "aiosmtpd": "SMTP",
    "clickhouse": "ClickHouse",
    "clickhouse-server": "ClickHouse",
    "dragonfly": "Redis",
    "etcd": "etcd",
    "exim4": "SMTP",
    "garage": "S3",
    "keydb-server": "Redis",
    "mariadbd": "MySQL",
    "memcached": "Memcached",
    "minio": "S3",
    "mongod": "MongoDB",
    "mongos": "MongoDB",
    "moto_server": "S3",
    "mysqld": "MySQL",
    "nats-server": "NATS",
    "postgres": "PostgreSQL",
    "postmaster": "PostgreSQL",
    "redis-sentinel": "Redis Sentinel",
    "redis-server": "Redis",
    "redpanda": "Kafka",
    "slapd": "LDAP",
    "sqlservr": "SQL Server",
    "valkey-server": "Redis",
    "weed": "S3",
}
_SERVICES_BY_ENTRY_POINT: Final = {
    "kafka.Kafka": "Kafka",
    "org.apache.cassandra.service.CassandraDaemon": "Cassandra",
    "org.apache.zookeeper.server.quorum.QuorumPeerMain": "ZooKeeper",
    "org.elasticsearch.bootstrap.Elasticsearch": "Elasticsearch",
    "org.elasticsearch.server/org.elasticsearch.bootstrap.Elasticsearch": "Elasticsearch",
    "org.opensearch.bootstrap.OpenSearch": "Elasticsearch",
    "rabbit": "RabbitMQ",
}
"""The servers that run in a virtual machine, by the argument that names their main class or module."""
_VIRTUAL_MACHINES: Final = frozenset({"java", "beam.smp"})


def service_for_server(names: Iterable[str], arguments: Iterable[str] = ()) -> str | None:
    """Return the service that a server program provides, or None if the program is not known to be one.

    Args:
        names: The names by which the program is known, in lower case.
        arguments: Its command line.
    """
    for name in names:
        if name in _SERVICES_BY_PROGRAM:
            return _SERVICES_BY_PROGRAM[name]
        if name in _VIRTUAL_MACHINES:
            return next(filter(None, map(_SERVICES_BY_ENTRY_POINT.get, arguments)), None)
    return None
