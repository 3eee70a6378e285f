"""The properties of Redis commands that decide in which states a server rejects them.

The server is the authority: its reply to COMMAND lists them for its own version and its modules. See
https://redis.io/docs/latest/commands/command/. `BUILT_IN_TABLE` is used where the server cannot be asked.
"""

import re
from collections.abc import Mapping
from enum import Flag, auto
from typing import Final


class CommandFlag(Flag):
    """A property of a command."""

    WRITE = auto()
    """The command may change data, so a replica rejects it."""
    DENY_OOM = auto()
    """A server whose memory is full rejects the command."""
    HAS_KEYS = auto()
    """The command names keys, so a cluster node checks their slot."""
    LOADING = auto()
    """The command is allowed while the server loads its data."""
    STALE = auto()
    """The command is allowed on a replica that has lost its primary."""
    ALLOW_BUSY = auto()
    """The command is allowed while a script is running."""


_FLAG_BY_WORD: Final = {
    b"+write": CommandFlag.WRITE,
    b"+denyoom": CommandFlag.DENY_OOM,
    b"+movablekeys": CommandFlag.HAS_KEYS,
    b"+loading": CommandFlag.LOADING,
    b"+stale": CommandFlag.STALE,
    b"+allow_busy": CommandFlag.ALLOW_BUSY,
}
_COMMAND_ENTRY: Final = re.compile(
    rb"\*\d\d?\r\n\$\d\d?\r\n([!-~]{1,99})\r\n:-?\d{1,9}\r\n[*~]\d\d?\r\n((?:\+[\w-]{1,40}\r\n){0,99}):(\d{1,9})\r\n"
)
"""The start of a command or subcommand in the reply to COMMAND. Groups: its name, its flags, and the position of its
first key."""


class CommandTable:
    """The flags of commands, by lowercase name. The name of a subcommand has the form `config|set`."""

    def __init__(self, flags: Mapping[str, CommandFlag]) -> None:
        self.flags = flags
        self.containers = frozenset(name.partition("|")[0] for name in flags if "|" in name)
        """The commands whose first argument is a subcommand."""

    def look_up(self, name: str, argument: str) -> CommandFlag | None:
        """Return the flags of a command with this first argument, or None if the command or subcommand is unknown."""
        return self.flags.get(f"{name}|{argument.lower()}" if argument and name in self.containers else name)


def parse_command_table(reply: bytes) -> CommandTable | None:
    """Return the table in a RESP2 or RESP3 reply to COMMAND, or None if the reply is an error or lists no write."""
    table = {}
    for name, words, first_key in _COMMAND_ENTRY.findall(reply):
        flags = CommandFlag.HAS_KEYS if int(first_key) else CommandFlag(0)
        for word in words.split():
            if word in _FLAG_BY_WORD:
                flags |= _FLAG_BY_WORD[word]
        table[name.decode().lower()] = flags
    if not any(CommandFlag.WRITE in flags for flags in table.values()):
        return None
    if not any(CommandFlag.ALLOW_BUSY in flags for flags in table.values()):  # Redis 7.0 introduced this flag.
        for name in table.keys() & BUILT_IN_TABLE.flags.keys():
            table[name] |= BUILT_IN_TABLE.flags[name] & CommandFlag.ALLOW_BUSY
    return CommandTable(table)


_BUILT_IN_COMMANDS: Final = {
    CommandFlag.WRITE: ("cluster|flushslot flushall flushdb function|delete function|flush swapdb trimslots"),
    CommandFlag.WRITE | CommandFlag.DENY_OOM: ("function|load function|restore"),
    CommandFlag.WRITE | CommandFlag.DENY_OOM | CommandFlag.HAS_KEYS: (
        "append arinsert armset arring arset bitfield bitop blmove brpoplpush copy decr decrby geoadd georadius"
        " georadiusbymember geosearchstore getset hincrby hincrbyfloat hmset hset hsetex hsetnx incr incrby"
        " incrbyfloat increx linsert lmove lpush lpushx lset mset msetex msetnx pfadd pfdebug pfmerge psetex restore"
        " restore-asking rpoplpush rpush rpushx sadd sdiffstore set setbit setex setnx setrange sinterstore sort"
        " sunionstore vadd xadd xgroup|create xgroup|createconsumer xidmprecord xsetid zadd zdiffstore zincrby"
        " zinterstore zrangestore zunionstore"
    ),
    CommandFlag.WRITE | CommandFlag.HAS_KEYS: (
        "ardel ardelrange arseek blmpop blpop brpop bzmpop bzpopmax bzpopmin del delex delifeq expire expireat getdel"
        " getex hdel hexpire hexpireat hgetdel hgetex hpersist hpexpire hpexpireat lmpop lpop lrem ltrim migrate move"
        " persist pexpire pexpireat rename renamenx rpop smove spop srem unlink vrem vsetattr xack xackdel xautoclaim"
        " xcfgset xclaim xdel xdelex xgroup|delconsumer xgroup|destroy xgroup|setid xnack xreadgroup xtrim zmpop"
        " zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore"
    ),
    CommandFlag.HAS_KEYS: (
        "arcount arget argetrange argrep arinfo arlastitems arlen armget arnext arop arscan bitcount bitfield_ro"
        " bitpos clusterscan digest dump exists expiretime geodist geohash geopos georadius_ro georadiusbymember_ro"
        " geosearch get getbit getrange hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl"
        " hrandfield hscan hstrlen httl hvals lcs lindex llen lpos lrange memory|usage mget object|encoding"
        " object|freq object|idletime object|refcount pexpiretime pfcount pttl scard sdiff sinter sintercard sismember"
        " smembers smismember sort_ro srandmember sscan strlen substr sunion touch ttl type vcard vdim vemb vgetattr"
        " vinfo vismember vlinks vrandmember vrange vsim xinfo|consumers xinfo|groups xinfo|stream xlen xpending"
        " xrange xread xrevrange zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex"
        " zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion"
    ),
    CommandFlag.HAS_KEYS | CommandFlag.LOADING | CommandFlag.STALE: ("spublish ssubscribe sunsubscribe"),
    CommandFlag.HAS_KEYS | CommandFlag.LOADING | CommandFlag.STALE | CommandFlag.ALLOW_BUSY: ("watch"),
    CommandFlag.HAS_KEYS | CommandFlag.STALE: ("eval eval_ro evalsha evalsha_ro fcall fcall_ro"),
    CommandFlag.LOADING: ("memory|malloc-stats memory|purge"),
    CommandFlag.LOADING | CommandFlag.STALE: (
        "acl|cat acl|deluser acl|dryrun acl|genpass acl|getuser acl|help acl|list acl|load acl|log acl|save"
        " acl|setuser acl|users acl|whoami client|help client|import-source client|info client|kill client|list"
        " client|pause client|tracking client|trackinginfo client|unblock client|unpause cluster|count-failure-reports"
        " cluster|help cluster|info cluster|keyslot cluster|links cluster|myid cluster|myshardid cluster|nodes"
        " cluster|replicas cluster|shards cluster|slaves cluster|slot-stats cluster|slots command commandlog|get"
        " commandlog|help commandlog|len commandlog|reset command|count command|docs command|getkeys"
        " command|getkeysandflags command|help command|info command|list config|get config|help config|resetstat"
        " config|rewrite config|set debug echo exec function|help hotkeys|help info lastsave latency|doctor"
        " latency|graph latency|help latency|histogram latency|history latency|latest latency|reset memory|help"
        " module|help monitor object|help psubscribe publish pubsub|channels pubsub|help pubsub|numpat pubsub|numsub"
        " pubsub|shardchannels pubsub|shardnumsub punsubscribe readonly readwrite role script|help slowlog|get"
        " slowlog|help slowlog|len slowlog|reset subscribe time unsubscribe xgroup|help xinfo|help"
    ),
    CommandFlag.LOADING | CommandFlag.STALE | CommandFlag.ALLOW_BUSY: (
        "auth client|caching client|capa client|getname client|getredir client|id client|no-evict client|no-touch"
        " client|reply client|setinfo client|setname discard hello multi quit replconf reset select shutdown unwatch"
    ),
    CommandFlag.STALE: (
        "cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|cancelslotmigrations"
        " cluster|countkeysinslot cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots"
        " cluster|forget cluster|getkeysinslot cluster|getslotmigrations cluster|meet cluster|migrateslots"
        " cluster|migration cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch"
        " cluster|setslot cluster|syncslots failover replicaof script|exists script|flush script|load script|show"
        " slaveof"
    ),
    CommandFlag.ALLOW_BUSY: ("function|kill function|stats script|kill"),
    CommandFlag(0): (
        "acl asking bgrewriteaof bgsave client cluster commandlog config dbsize function function|dump function|list"
        " hotkeys hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop keys latency lolwut memory memory|doctor"
        " memory|stats module module|list module|load module|loadex module|unload object pfselftest ping psync pubsub"
        " randomkey save scan script script|debug slowlog sync wait waitaof xgroup xinfo"
    ),
}
BUILT_IN_TABLE: Final = CommandTable(
    {name: flags for flags, names in _BUILT_IN_COMMANDS.items() for name in names.split()}
)
"""The commands of the servers in docs/reference/platforms.md, with which a test compares this table.

A command has each flag that one of the servers gives it, except that only writes have `DENY_OOM`.
"""
