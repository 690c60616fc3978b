"""Which transient errors Redis can send in reply to each command.

`processCommand` in its server.c decides that by the flags in src/commands/. The table has the commands that
applications send to Redis 7.0. Any other command gets no error.
"""

from __future__ import annotations

from collections.abc import Sequence

UNBLOCKED = "UNBLOCKED"
_BLOCKING = frozenset({"BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "BZMPOP", "BZPOPMAX", "BZPOPMIN"})
MAY_BLOCK = _BLOCKING | {"XREAD", "XREADGROUP"}

_NO_DATA = ("BUSY", "LOADING", "MASTERDOWN")
_NO_WRITE = (*_NO_DATA, "MISCONF", "NOREPLICAS", "READONLY")
_COMMANDS_BY_ERRORS = {
    (*_NO_WRITE, "CLUSTERDOWN", "OOM"): """
        APPEND BITFIELD BITOP BLMOVE BRPOPLPUSH COPY DECR DECRBY GEOADD GEORADIUS GEORADIUSBYMEMBER
        GEOSEARCHSTORE GETSET HINCRBY HINCRBYFLOAT HMSET HSET HSETNX INCR INCRBY INCRBYFLOAT LINSERT LMOVE
        LPUSH LPUSHX LSET MSET MSETNX PFADD PFMERGE PSETEX RESTORE RPOPLPUSH RPUSH RPUSHX SADD SDIFFSTORE
        SET SETBIT SETEX SETNX SETRANGE SINTERSTORE SORT SUNIONSTORE XADD XGROUP|CREATE
        XGROUP|CREATECONSUMER XSETID ZADD ZDIFFSTORE ZINCRBY ZINTERSTORE ZRANGESTORE ZUNIONSTORE
        """,
    (*_NO_WRITE, "CLUSTERDOWN"): """
        BLMPOP BLPOP BRPOP BZMPOP BZPOPMAX BZPOPMIN DEL EXPIRE EXPIREAT GETDEL GETEX HDEL LMPOP LPOP LREM
        LTRIM MOVE PERSIST PEXPIRE PEXPIREAT RENAME RENAMENX RPOP SMOVE SPOP SREM UNLINK XACK XAUTOCLAIM
        XCLAIM XDEL XGROUP|DELCONSUMER XGROUP|DESTROY XGROUP|SETID XREADGROUP XTRIM ZMPOP ZPOPMAX ZPOPMIN
        ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE
        """,
    (*_NO_WRITE, "OOM"): "FUNCTION|LOAD FUNCTION|RESTORE",
    _NO_WRITE: "FLUSHALL FLUSHDB FUNCTION|DELETE FUNCTION|FLUSH SWAPDB",
    (*_NO_DATA, "CLUSTERDOWN"): """
        BITCOUNT BITFIELD_RO BITPOS DUMP EXISTS EXPIRETIME GEODIST GEOHASH GEOPOS GEORADIUS_RO
        GEORADIUSBYMEMBER_RO GEOSEARCH GET GETBIT GETRANGE HEXISTS HGET HGETALL HKEYS HLEN HMGET HRANDFIELD
        HSCAN HSTRLEN HVALS LCS LINDEX LLEN LPOS LRANGE MEMORY|USAGE MGET OBJECT|ENCODING OBJECT|FREQ
        OBJECT|IDLETIME OBJECT|REFCOUNT PEXPIRETIME PFCOUNT PTTL SCARD SDIFF SINTER SINTERCARD SISMEMBER
        SMEMBERS SMISMEMBER SORT_RO SRANDMEMBER SSCAN STRLEN SUBSTR SUNION TOUCH TTL TYPE XINFO|CONSUMERS
        XINFO|GROUPS XINFO|STREAM XLEN XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER ZINTERCARD
        ZLEXCOUNT ZMSCORE ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX
        ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION
        """,
    (*_NO_DATA, "MISCONF"): "PING",
    _NO_DATA: "DBSIZE FUNCTION|LIST KEYS RANDOMKEY SCAN SCRIPT|EXISTS SCRIPT|FLUSH WAIT",
    # `resp_scripts` adds the errors of writes, which depend on the script.
    ("BUSY", "LOADING"): "EVAL EVAL_RO EVALSHA EVALSHA_RO FCALL FCALL_RO SCRIPT|LOAD",
    ("BUSY",): """
        CLIENT|GETNAME CLIENT|ID CLIENT|SETNAME ECHO INFO PSUBSCRIBE PUBLISH PUNSUBSCRIBE ROLE SELECT
        SPUBLISH SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE TIME UNSUBSCRIBE
        """,
}
ERRORS_BY_COMMAND = {name: errors for errors, names in _COMMANDS_BY_ERRORS.items() for name in names.split()}
_KEY_STEPS = {"DEL": 1, "EXISTS": 1, "MGET": 1, "MSET": 2, "MSETNX": 2, "TOUCH": 1, "UNLINK": 1}
"""The commands that take a list of keys, each with the distance between two keys."""


def list_possible_errors(words: Sequence[str], *, is_queued: bool) -> set[str]:
    """Return the errors that a command can get. `is_queued` says that it is a part of a transaction."""
    command, *arguments = (word.upper() for word in words)
    subcommand = "|".join([command, *arguments[:1]])
    errors = {*(ERRORS_BY_COMMAND.get(command) or ERRORS_BY_COMMAND.get(subcommand, ()))}
    if _is_blocking(command, arguments) and not is_queued:
        errors.add(UNBLOCKED)
    if command in _KEY_STEPS and len({*words[1 :: _KEY_STEPS[command]]}) > 1:
        errors.add("TRYAGAIN")
    if errors and command.startswith(("EVAL", "FCALL")) and arguments[1:]:
        if arguments[1] != "0":
            errors.add("CLUSTERDOWN")
        if command.startswith("EVAL") and not (is_queued or arguments[0].startswith("#!")):
            errors.add("MASTERDOWN")  # from scriptPrepareForRun in script.c
    return errors


def _is_blocking(command: str, arguments: Sequence[str]) -> bool:
    if command in _BLOCKING:
        return True
    if command not in MAY_BLOCK or "STREAMS" not in arguments:
        return False
    options = arguments[0 if command == "XREAD" else 3 : arguments.index("STREAMS")]
    return "BLOCK" in options and (command == "XREAD" or arguments[-1] == ">")
