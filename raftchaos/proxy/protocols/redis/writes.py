"""Reads what a Redis command writes, and how many entries it has changed according to its reply."""

import itertools
import re
import time
from collections.abc import Sequence
from typing import Final

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.calls.writes import HIDDEN_NAME, MAX_ASSIGNMENTS, Value, Write, text_value
from raftchaos.proxy.protocols.redis.calls import command_set
from raftchaos.proxy.results.calls import WriteOperation

NULL_REPLIES: Final = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")

_VALUE_COLUMN: Final = "value"
_MAX_WORDS: Final = 2 + 2 * MAX_ASSIGNMENTS  # The command, the key, and the fields of a hash with their values
_ARRAY_HEADER: Final = re.compile(rb"[*~](\d{1,9})\r\n")
_WORD_HEADER: Final = re.compile(rb"\$(\d{1,9})\r\n")
_COUNT: Final = re.compile(rb":(\d{1,18})\r\n")
_INTEGER: Final = re.compile(rb"-?\d{1,18}")
_FIRST_WORD: Final = re.compile(rb"(?::\d{1,3}:)?[{/_]?([A-Za-z]++)(?:[:/|}]|[-_.][^:@]*+(?::|\Z))")
"""The first word of a key, unless it is the whole key or starts a mail address. Django puts `:1:` before it."""
_EXPIRY_OPTIONS: Final = (b"ex", b"px", b"exat", b"pxat")
_EXPIRY_OPTION_BY_COMMAND: Final = {
    **dict(zip(("expire", "pexpire", "expireat", "pexpireat"), _EXPIRY_OPTIONS, strict=True)),
    "setex": b"ex",
    "psetex": b"px",
}
_ZADD_OPTIONS: Final = (b"nx", b"xx", b"gt", b"lt", b"ch", b"incr")
_POPS: Final = command_set("getdel lpop rpop spop zpopmax zpopmin")
_REMOVALS: Final = command_set("del hdel lrem srem unlink xdel zrem")
_COUNTING_COMMANDS: Final = _REMOVALS | command_set("hsetnx sadd setnx")
"""The commands that reply with the number of changes. HSET and ZADD leave out updates, and LPUSH reports a length."""


def read_write(request: bytes) -> Write | None:
    """Return what a command writes, or None if that is unknown. The command may be cut off."""
    words, word_count = _read_words(request)
    if not words[1:]:
        return None
    name, key, *arguments = words
    command = name.lower().decode(errors="replace")
    missing_count = word_count - len(words)
    write = Write(WriteOperation.UPSERT, _table(key), writes.fingerprint([key]))
    if command in ("del", "unlink"):
        is_one_table = not missing_count and all(_table(other) == write.table for other in arguments)
        return Write(WriteOperation.DELETE, write.table, writes.fingerprint(words[1:])) if is_one_table else None
    if command in _REMOVALS or command in _POPS:
        return write._replace(operation=WriteOperation.DELETE)
    if command in ("lpush", "rpush", "sadd"):
        write = _with_value(write, text_value(arguments[0])) if arguments else write
        return write._replace(operation=WriteOperation.INSERT, item_count=len(arguments) + missing_count)
    if command == "xadd":
        return write._replace(operation=WriteOperation.INSERT, item_count=1)
    return _read_assignment(write, command, arguments)


def queue_of(request: bytes) -> list[bytes]:
    """Return the key or the channel to which a command adds a message, if it has one. For a script, it is the first."""
    words, _ = _read_words(request)
    if not words or not words[0].lower().startswith(b"eval"):
        return words[1:2]
    return [] if words[2:3] == [b"0"] else words[3:4]


def _read_assignment(write: Write, command: str, arguments: list[bytes]) -> Write | None:
    result = None
    match command, arguments:
        case "set", _:
            result = _read_set(write, arguments[:1], [option.lower() for option in arguments[1:]])
        case "setnx", _:
            result = _read_set(write, arguments, [b"nx"])
        case "setex" | "psetex", [duration, *values]:
            result = _read_set(write, values, [_EXPIRY_OPTION_BY_COMMAND[command], duration])
        case "expire" | "pexpire" | "expireat" | "pexpireat", [duration, *_]:
            ttl_seconds = _ttl_seconds(_EXPIRY_OPTION_BY_COMMAND[command], duration)
            result = write._replace(operation=WriteOperation.UPDATE, ttl_seconds=ttl_seconds)
        case ("incr" | "decr", []) | ("incrby" | "decrby" | "incrbyfloat", [_]):
            step = text_value(arguments[0] if arguments else b"1")
            result = _with_value(write, writes.increment(step, 1 if command.startswith("incr") else -1))
            result = result._replace(returns_result=True)
        case "hincrby" | "hincrbyfloat", [field, amount]:
            result = _with_fields(write, [(field, writes.increment(text_value(amount)))])._replace(returns_result=True)
        case "hset" | "hmset" | "hsetnx", _:
            fields = list(zip(arguments[::2], map(text_value, arguments[1::2]), strict=False))
            operation = WriteOperation.INSERT if command == "hsetnx" else WriteOperation.UPSERT
            result = _with_fields(write._replace(operation=operation), fields)
        case "zincrby", _:
            result = _read_zadd(write, [b"incr", *arguments])
        case "zadd", _:
            result = _read_zadd(write, arguments)
    return result


def _read_set(write: Write, values: list[bytes], options: list[bytes]) -> Write:
    for option, argument in itertools.pairwise(options):
        if option in _EXPIRY_OPTIONS:
            write = write._replace(ttl_seconds=_ttl_seconds(option, argument))
    if b"nx" in options or b"xx" in options:
        operation = WriteOperation.INSERT if b"nx" in options else WriteOperation.UPDATE
        # With GET, the reply is the old value instead of a confirmation.
        write = write._replace(operation=operation, item_count=None if b"get" in options else 1)
    return _with_value(write, text_value(values[0])) if values else write


def _read_zadd(write: Write, arguments: list[bytes]) -> Write:
    options = list(itertools.takewhile(lambda word: word in _ZADD_OPTIONS, map(bytes.lower, arguments)))
    match arguments[len(options) :]:
        case [amount, member] if options == [b"incr"]:
            write = write._replace(row_fingerprint=writes.fingerprint([write.row_fingerprint, member]))
            return _with_value(write, writes.increment(text_value(amount)))
        case [_, member, *_] if {b"xx", b"ch", b"incr"}.isdisjoint(options):
            write = write._replace(operation=WriteOperation.INSERT, has_uncounted_updates=b"nx" not in options)
            return _with_value(write, text_value(member))
    return write


def _with_value(write: Write, value: Value) -> Write:
    return write._replace(assignments=((_VALUE_COLUMN, value),))


def _with_fields(write: Write, fields: Sequence[tuple[bytes, Value]]) -> Write:
    columns = {field: writes.public_name(field.decode(errors="replace")) for field, _ in fields}
    # A hidden field counts as part of the key, so that writes to different fields can be told apart.
    if hidden_fields := [field for field, column in columns.items() if column == HIDDEN_NAME]:
        write = write._replace(row_fingerprint=writes.fingerprint([write.row_fingerprint, *hidden_fields]))
    return write._replace(assignments=tuple((columns[field], value) for field, value in fields))


def _read_words(request: bytes) -> tuple[list[bytes], int]:
    """Return the leading words of a command that are complete, and the number of all its words."""
    if (array := _ARRAY_HEADER.match(request)) is None:
        return [], 0
    words: list[bytes] = []
    offset = array.end()
    while len(words) < _MAX_WORDS and (header := _WORD_HEADER.match(request, offset)):
        end = header.end() + int(header[1])
        if end > len(request):
            break
        words.append(request[header.end() : end])
        offset = end + len(b"\r\n")
    return words, int(array[1])


def _table(key: bytes) -> str:
    word = _FIRST_WORD.match(key)
    return HIDDEN_NAME if word is None else writes.public_name(word[1].decode())


def _ttl_seconds(option: bytes, argument: bytes) -> float | None:
    if not _INTEGER.fullmatch(argument):
        return None
    seconds = int(argument) / (1000 if option.startswith(b"p") else 1)
    return max(0.0, seconds - time.time() if option.endswith(b"at") else seconds)


def changed_entries(call: ActiveCall, reply: bytes) -> int | None:
    """Return the number of keys, members or items that a command has changed, or None if its reply does not prove one.

    Args:
        reply: The start of the reply, or for a command in a transaction its part of the reply to EXEC.
    """
    command = call.description.name.lower()
    count = int(match[1]) if (match := _COUNT.match(reply)) else None
    if command in _COUNTING_COMMANDS:
        return count
    if call.write is None or reply.startswith((b"-", b"!")):
        return None
    if command in _POPS:
        return _popped_entries(command, reply)
    if command == "zadd" and call.write.operation is WriteOperation.INSERT:
        return None if count == 0 and call.write.has_uncounted_updates else count
    return 0 if call.write.item_count and reply in NULL_REPLIES else call.write.item_count


def _popped_entries(command: str, reply: bytes) -> int:
    if (array := _ARRAY_HEADER.match(reply)) is None:
        return 0 if reply in NULL_REPLIES else 1
    alternates_with_scores = command.startswith("z") and not reply.startswith(b"*", array.end())
    return int(array[1]) // (2 if alternates_with_scores else 1)
