"""Random runs of every write command, and the comparison of the data that they leave on several servers."""

import json
import random
import shlex
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .resp import Client, ReplyError, pairs
from .servers import Server

# In these commands, S H L E Z X P stand for keys that mostly hold a string, hash, list, set, sorted set, stream or HyperLogLog; K is any
# of them, V a value and N a small number. The check `export` makes sure that every write command is here.
COMMANDS = """
APPEND S V; DECR S; DECRBY S N; DELEX S IFNE V; GETDEL S; GETEX S EX 1000; GETEX S PERSIST; GETSET S N; INCR S; INCRBY S N
INCRBYFLOAT S 0.1; MSET S N S V; MSETEX 2 S N S V EX 1000; MSETNX S N S N; PSETEX S 900000 V; SET S N; SET S V IFNE V; SET S V NX GET
SET S N KEEPTTL; SET S N PX 20; SETEX S 1000 N; SETNX S N; SETRANGE S N V; SETBIT S 9 1; BITFIELD S INCRBY u8 0 N
BITFIELD S OVERFLOW SAT INCRBY i8 0 9223372036854775807; BITFIELD S OVERFLOW SAT INCRBY i64 0 -9223372036854775807
BITOP AND S S S; BITOP NOT S S; BITOP DIFF S S S; BITOP DIFF1 S S S; BITOP ANDOR S S S; BITOP ONE S S S
BLMOVE L L LEFT RIGHT 0.01; BLMPOP 0.01 2 L L RIGHT COUNT 2; BLPOP L L 0.01; BRPOP L 0.01; BRPOPLPUSH L L 0.01; LINSERT L AFTER V V
LMOVE L L RIGHT LEFT; LMPOP 2 L L LEFT; LPOP L; LPUSH L V V V; LPUSHX L V; LREM L -1 V; LSET L 0 V; LTRIM L 1 -1; RPOP L 2
RPOPLPUSH L L; RPUSH L V V V V; RPUSHX L V
SADD E V V N; SDIFFSTORE E E E; SINTERSTORE E E E; SMOVE E E V; SPOP E; SPOP E 2; SREM E V; SUNIONSTORE E E E
HDEL H V; HGETDEL H FIELDS 1 V; HINCRBY H V N; HINCRBYFLOAT H V 0.25; HMSET H V N; HSET H V N V N; HSETNX H V N; HSETEX H FIELDS 1 V N
HGETEX H PERSIST FIELDS 1 V; HPERSIST H FIELDS 1 V
BZMPOP 0.01 2 Z Z MIN; BZPOPMAX Z 0.01; BZPOPMIN Z Z 0.01; ZADD Z N V N V 0.1 V; ZADD Z GT CH N V; ZADD Z INCR 0.3 V; ZADD Z 1e300 V
ZADD Z 0x10 V; ZADD Z +1.5E1 V; ZADD Z -Infinity V; ZADD Z 5e-324 V; ZDIFFSTORE Z 2 Z Z; ZINCRBY Z 0.1 V; ZINTERSTORE Z 2 Z E; ZMPOP 1 Z MAX COUNT 2
ZPOPMAX Z; ZPOPMIN Z; ZRANGESTORE Z Z 0 2; ZREM Z V; ZREMRANGEBYLEX Z [v1 [v2; ZREMRANGEBYRANK Z 0 0; ZREMRANGEBYSCORE Z (1 3
ZUNIONSTORE Z 2 Z Z WEIGHTS 1 0.5; GEOADD Z 13.3 38.1 V; GEORADIUS Z 13 38 500 km STORE Z; GEORADIUSBYMEMBER Z V 500 km STOREDIST Z
GEOSEARCHSTORE Z Z FROMLONLAT 13 38 BYRADIUS 500 km
XADD X * f V; XADD X * f V; XADD X * f V; XADD X MAXLEN 4 * f V; XADD X NOMKSTREAM MINID ~ 5 * f V; XACK X g ID; XDEL X ID
XAUTOCLAIM X g V 0 0 COUNT 1; XCLAIM X g V 0 ID; XGROUP CREATE X g 0 MKSTREAM; XGROUP CREATE X g $ MKSTREAM; XGROUP CREATECONSUMER X g V
XGROUP DELCONSUMER X g V; XGROUP DESTROY X g; XGROUP SETID X g 0; XREADGROUP GROUP g V COUNT 2 STREAMS X >; XTRIM X MAXLEN 2
XREADGROUP COUNT 1 GROUP g V NOACK STREAMS X >; XREADGROUP GROUP g V STREAMS X 0; XSETID X 9999999999999-0
XACKDEL X g ACKED IDS 1 ID; XDELEX X DELREF IDS 1 ID; XNACK X g FAIL IDS 1 ID FORCE; XADD X IDMP p V * f V; XADD X IDMPAUTO p * f V
XCFGSET X IDMP-MAXSIZE N; XIDMPRECORD X q V ID; XTRIM X MAXLEN 1 ACKED; DELIFEQ S N; INCREX S UBOUND 9 EX 1000
PFADD P V N; PFMERGE P P P; PFDEBUG TODENSE P
COPY K K REPLACE; COPY K K DB 1; DEL K; EXPIRE K 1000 NX; EXPIREAT K 9000000000; MOVE K 1; PERSIST K; PEXPIRE K 20; PEXPIREAT K 1
RENAME S S; RENAME H H; RENAMENX K K; RESTORE K 0 DUMP REPLACE; RESTORE K 900000 DUMP; RESTORE-ASKING K 0 DUMP REPLACE; SORT E ALPHA STORE L
UNLINK K K; EVAL "redis.call('HDEL',KEYS[1],ARGV[1]) redis.call('RPUSH',KEYS[2],1)" 2 H L V
EVAL "redis.call('SET',KEYS[1],1,'EX',1000) redis.call('ZINCRBY',KEYS[2],0.1,ARGV[1])" 2 S Z V
"""
FIELD_EXPIRY_COMMANDS = """
HEXPIRE H 1000 FIELDS 2 V V; HEXPIREAT H 9000000000 GT FIELDS 1 V; HPEXPIRE H 20 FIELDS 1 V; HPEXPIREAT H 1 FIELDS 1 V
HSETEX H EX 1000 FIELDS 2 V N V N; HSETEX H FXX KEEPTTL FIELDS 1 V N; HSETEX H PX 20 FIELDS 1 V N; HGETEX H EX 2000 FIELDS 1 V
EVAL "redis.call('HSETEX',KEYS[1],'EX',1000,'FIELDS',1,ARGV[1],1)" 1 H V
"""
# J stands for a document and B for a filter.
MODULE_COMMANDS = r"""
JSON.SET J $ '{"a":[1,2,3],"b":{"a":[0.1],"s":"x"},"t":true,"n":2}'; JSON.SET J $..n N; JSON.MSET J $.m [] J $.n N; JSON.DEL J $.b.s
JSON.MERGE J $ '{"b":{"s":"y"},"m":null}'; JSON.FORGET J $.a[0,2]; JSON.CLEAR J $.b.a; JSON.TOGGLE J $.t; JSON.STRAPPEND J $..s '"z"'
JSON.NUMINCRBY J $.a[0] 0.1; JSON.NUMMULTBY J $..a[*] N; JSON.NUMPOWBY J $.n 0.5; JSON.ARRAPPEND J $..a N; JSON.ARRINSERT J .a 0 N
JSON.ARRPOP J $.a; JSON.ARRTRIM J $.a 1 5; BF.RESERVE B 0.01 2; BF.ADD B V; BF.MADD B V N; BF.INSERT B CAPACITY 1 ITEMS N V; DEL B
BF.LOADCHUNK B 9 12345678; EVAL "redis.call('BF.ADD',KEYS[1],'s') redis.pcall('JSON.ARRAPPEND',KEYS[2],'$.a',1)" 2 B J
JSON.SET J $.o '{"":[1],"*":[2],"a.b":[3],"é中":[4],"q\"":[5],"b\\":[6],"\u0027":[7],"]":[8]}'; JSON.ARRAPPEND J $.o.* N; JSON.DEL J $.o.*[1]
JSON.DEL J $.o[?(@[0]>5)]; JSON.MERGE J $.o '{"*":null,"new":[1e30,-0.0,2.0]}'; JSON.CLEAR J $.o; JSON.SET J $.a [1,2,3,4,5,6,7,8.5]
JSON.DEL J $.a[2:5]; JSON.ARRPOP J $.a 1; JSON.ARRPOP J $.a 0; JSON.ARRINSERT J $.a 2 '"é\n"' {}; JSON.ARRTRIM J $.a 9 1; JSON.DEL J $
BF.RESERVE B 0.001 3 NONSCALING; BF.INSERT B ERROR 0.1 CAPACITY 2 EXPANSION 3 ITEMS V V N; RENAME J J; RENAME B B; COPY J J REPLACE; EXPIRE B 900
"""
# Runs its arguments as a command.
SCRIPT = "return redis.call(unpack(ARGV))"


def parse(commands: str) -> list[list[str]]:
    return [shlex.split(command) for line in commands.splitlines() for command in line.split("; ") if command]


def run_at_random(server: Server, commands: list[list[str]], rng: random.Random, succeeded: set[str]) -> None:
    """Runs every command once: alone, in a script, or in a transaction. Keys with one tag share a shard."""

    def fill_in(word: str, before: list[Any]) -> Any:
        if word in set("SHLEZXPKJB"):
            # A HyperLogLog stays out of the string commands, since its bytes depend on the server.
            return rng.choice(["{a}", "{a}", "{b}"]) + (rng.choice("SHLEZX") if word == "K" else word) + rng.choice("01")
        if word == "DUMP":
            return reader("DUMP", fill_in("K", [])) or b""
        if word == "ID":
            entries = reader.attempt("XRANGE", before[1], "-", "+")
            return rng.choice(entries)[0] if isinstance(entries, list) and entries else "1-1"
        return {"V": f"v{rng.randrange(4)}", "N": rng.randrange(1, 6)}.get(word, word)

    def send(command: list[str]) -> Any:
        words: list[Any] = []
        for word in command:
            words.append(fill_in(word, words))
        script: list[Any] = ["EVAL", SCRIPT, 0] if rng.random() < 0.3 else []
        return call.attempt(*script, *words)

    remaining = rng.sample(commands, len(commands))
    with server.connect() as call, server.connect() as reader:
        while remaining:
            count = rng.choice([1, 1, 1, 4])
            batch, remaining = remaining[:count], remaining[count:]
            if count > 1:
                call("MULTI")
            replies = [send(command) for command in batch]
            replies = call.attempt("EXEC") if count > 1 else replies
            if isinstance(replies, list):
                succeeded |= {command[0] for command, reply in zip(batch, replies, strict=True) if not isinstance(reply, ReplyError)}


@contextmanager
def incrementing(server: Server) -> Iterator[None]:
    stop = threading.Event()

    def run() -> None:
        call = server.connect()
        while not stop.wait(0.002):
            call("INCR", "counter")

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def value_of(call: Client, key: bytes, field_expiry: bool, consumers: bool) -> list[Any]:
    kind = call("TYPE", key)
    value: Any
    if kind == b"string":
        value = call("GET", key)
        # The bytes of a HyperLogLog depend on the server.
        value = call.attempt("PFCOUNT", key) if value.startswith(b"HYLL") else value
        value = repr(value)
    elif kind == b"list":
        value = call("LRANGE", key, 0, -1)
    elif kind == b"set":
        value = sorted(call("SMEMBERS", key))
    elif kind == b"zset":
        words = call("ZRANGE", key, 0, -1, "WITHSCORES")
        value = list(zip(words[::2], map(float, words[1::2]), strict=True))
    elif kind == b"hash":
        fields = sorted(call("HKEYS", key))
        value = [fields, call("HLEN", key), call("HMGET", key, *fields)]
        value += [call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)] if field_expiry else []
    elif kind == b"ReJSON-RL":
        # Redis reorders the members when it removes one.
        value = json.loads(call("JSON.GET", key))
    elif kind == b"MBbloom--":
        value = [call("BF.INFO", key), call("BF.MEXISTS", key, *range(200))]
    else:
        value = [call("XRANGE", key, "-", "+")]
        for words in call("XINFO", "GROUPS", key):
            group = pairs(words)
            pending = [(entry[0], entry[1], entry[3]) for entry in call("XPENDING", key, group[b"name"], "-", "+", 1000)]
            # A copy has the released entries under a consumer with an empty name.
            names = [consumer[1] for consumer in call("XINFO", "CONSUMERS", key, group[b"name"]) if consumer[1] and consumers]
            value += [group[b"name"], names, group[b"last-delivered-id"], pending]
    return [kind, call("PEXPIRETIME", key), value]


def contents(server: Server, field_expiry: bool, consumers: bool = True) -> dict[Any, Any]:
    """The libraries, and the keys of databases 0 and 1; optionally with the TTLs of fields and the lists of consumers."""
    call = server.connect()
    libraries = [pairs(words) for words in call("FUNCTION", "LIST", "WITHCODE")]
    found: dict[Any, Any] = {"libraries": sorted(library[b"library_code"] for library in libraries)}
    for database in (0, 1):
        call("SELECT", database)
        found |= {(database, key): value_of(call, key, field_expiry, consumers) for key in call("KEYS", "*")}
    return found


def assert_equal(master: Server, *copies: Server, field_expiry: bool = False, consumers: bool = True) -> None:
    wanted = contents(master, field_expiry, consumers)
    for copy in copies:
        found = contents(copy, field_expiry, consumers)
        both = {key: (wanted.get(key), found.get(key)) for key in wanted.keys() | found.keys()}
        assert wanted == found, (copy.directory.name, {key: pair for key, pair in both.items() if pair[0] != pair[1]})
