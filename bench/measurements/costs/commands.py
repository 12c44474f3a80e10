"""The cases for the commands of each data type, on small and on large values."""

from dataclasses import replace

from .cases import NOTHING, ZERO, Case, DataSet, Family, prepared, reads, undone


def collections(name: str, fill: str, length: str, then: str = "") -> list[DataSet]:
    """Small keys stay within the peers' compact encodings while a turn adds to them."""
    return [
        DataSet(f"small {name}", fill, 2000, (10, 20), length=length, then=then),
        DataSet(f"large {name}", fill, 8, (4000, 6000), length=length, then=then),
    ]


def tenfold(words: str) -> str:
    """Ten copies of `words`, each with its own variables."""
    return " ".join(words.replace(">", f"{digit}>") for digit in range(10))


SET, DELETE = "SET <key> <value>", "DEL <fresh>"
SHORT_STRINGS = DataSet("short strings", SET, 250_000, value_bytes=(16, 64))
LONG_STRINGS = DataSet("strings of 4 kB", SET, 2000, value_bytes=(3000, 5000), operations_max=1600)
HASHES = collections("hashes", "HSET <key> | <member> <value>", "HLEN")
LISTS = collections("lists", "RPUSH <key> | <member>", "LLEN")
# Any two sets, and any two sorted sets, share half of their members.
SETS = collections("sets", "SADD <key> | <member> <fresh>", "SCARD")
SORTED_SETS = collections("sorted sets", "ZADD <key> | <index> <member> <number>.5 <fresh>", "ZCARD")
ENTRY = "name <value> count <number> state new"
STREAMS = collections("streams", f"XADD <key> <index>-1 {ENTRY}", "XLEN", "XGROUP CREATE <key> group $")

STRING_CASES = [
    *reads("GET <key>", SET, "GET <key> ; SET <key2> <value>", "GETSET <key> <value>", "STRLEN <key>"),
    *reads("GETRANGE <key> 2 12", "SUBSTR <key> 2 12", "SETRANGE <key> 4 <number>", "DIGEST <key>"),
    Case(f"MGET {tenfold('<key>')}", name="MGET of 10 keys"),
    Case(f"MSET {tenfold('<key> <value>')}", name="MSET of 10 keys"),
    *undone(SET, "APPEND <key> <number>", "GETEX <key> EX <number>", "SET <key> <value> EX <number>"),
    *undone(SET, "SETEX <key> <number> <value>", "PSETEX <key> <number>000 <value>"),
    *undone(SET, "MSETEX 1 <key> <value> EX <number>"),
    *undone(DELETE, "SETNX <fresh> <value>", "SET <fresh> <value> NX PX <number>000"),
    Case("MSETNX <fresh> <value> <fresh2> <value2>", after="DEL <fresh> <fresh2>"),
    *prepared("SET <fresh> <value>", "GETDEL <fresh>", "DELEX <fresh> IFEQ <value>", "DELIFEQ <fresh> <value>"),
    Case("GET <fresh>", tolerates=NOTHING),
]
COUNTER_CASES = [
    *reads("INCR <key>", "DECR <key>", "INCRBY <key> 17", "DECRBY <key> 3"),
    *reads("INCREX <key>", "INCRBYFLOAT <key> 1.25"),
]
KEY_CASES = [
    *reads("EXISTS <key>", "TYPE <key>", "TOUCH <key>", "OBJECT ENCODING <key>", "SCAN 0 COUNT 100"),
    *reads("TTL <key>", "PTTL <key>", "EXPIRETIME <key>", "PEXPIRETIME <key>", "EXPIRE <key> <number>"),
    *reads("PEXPIRE <key> <number>000", "EXPIREAT <key> <future>", "PEXPIREAT <key> <future>000"),
    Case("RANDOMKEY", nests=False),
    Case("KEYS key:*00", name="KEYS that match 1 %"),
    Case("PERSIST <fresh>", before="SET <fresh> <value> EX <number>", after=DELETE),
    Case("RENAME <fresh> <fresh2>", before="SET <fresh> <value>", after="DEL <fresh2>"),
    Case("RENAMENX <fresh> <fresh2>", before="SET <fresh> <value>", after="DEL <fresh2>"),
    Case("MOVE <fresh> 1", before="SET <fresh> <value>", after="SELECT 1 ; DEL <fresh> ; SELECT 0"),
]
WHOLE_VALUE_CASES = [
    *reads("DUMP <key>", "MEMORY USAGE <key>"),
    *undone(DELETE, "COPY <key> <fresh>", "RESTORE <fresh> 0 <dump>"),
    *prepared("COPY <key> <fresh>", DELETE, "UNLINK <fresh>"),
]
BITMAP_CASES = [
    *reads("BITCOUNT <key>"),
    *reads("GETBIT <key> <index>", "SETBIT <key> <index> 1", "BITFIELD_RO <key> GET u8 <index>", tolerates=ZERO),
    Case("BITFIELD <key> INCRBY u8 <index> 1", tolerates=ZERO),
    *undone(DELETE, "BITOP AND <fresh> <key> <key2>", "BITOP XOR <fresh> <key> <key2>", "BITOP NOT <fresh> <key>"),
]
FIELD, ADD_FIELD = "FIELDS 1 <member>", "HSET <key> <fresh> <value>"
HASH_CASES = [
    *reads("HGET <key> <member>", "HMGET <key> <member> <member2> <member3>", "HEXISTS <key> <member>", "HLEN <key>"),
    *reads("HSTRLEN <key> <member>", "HGETALL <key>", "HKEYS <key>", "HVALS <key>", "HRANDFIELD <key>"),
    *reads("HSCAN <key> 0 COUNT 20", "HMSET <key> <member> <value> <member2> <value2>"),
    Case("HSET <key> <member> <value>", tolerates=ZERO),
    *undone("HDEL <key> <fresh>", ADD_FIELD, "HSETNX <key> <fresh> <value>", "HINCRBY <key> <fresh> <number>"),
    *undone("HDEL <key> <fresh>", "HINCRBYFLOAT <key> <fresh> 1.25"),
    *prepared(ADD_FIELD, "HDEL <key> <fresh>", "HGETDEL <key> FIELDS 1 <fresh>"),
    *reads(f"HEXPIRE <key> <number> {FIELD}", f"HPEXPIRE <key> <number>000 {FIELD}"),
    *reads(f"HEXPIREAT <key> <future> {FIELD}", f"HPEXPIREAT <key> <future>000 {FIELD}"),
    *reads(f"HGETEX <key> EX <number> {FIELD}", f"HSETEX <key> EX <number> {FIELD} <value>"),
    *prepared(
        f"HEXPIRE <key> <number> {FIELD}",
        *(f"{name} <key> {FIELD}" for name in ("HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME")),
    ),
    Case("HPERSIST <key> FIELDS 1 <fresh>", "HSETEX <key> EX <number> FIELDS 1 <fresh> <value>", "HDEL <key> <fresh>"),
]
LIST_CASES = [
    *reads("LLEN <key>", "LINDEX <key> <index>", "LRANGE <key> <index> <end>", "LRANGE <key> 0 -1"),
    *reads("LSET <key> <index> <member>", "SORT_RO <key> ALPHA LIMIT 0 10"),
    Case("LPOS <key> <member>", tolerates=ZERO),
    Case("SORT <key> ALPHA STORE <fresh>", after=DELETE),
    *undone("LPOP <key>", "LPUSH <key> <value>", "LPUSHX <key> <value>"),
    *undone("RPOP <key>", "RPUSH <key> <value>", "RPUSHX <key> <value>"),
    *prepared("LPUSH <key> <value>", "LPOP <key>", "BLPOP <key> 1", "LMPOP 1 <key> LEFT", "BLMPOP 1 1 <key> LEFT"),
    *prepared("RPUSH <key> <value>", "RPOP <key>", "BRPOP <key> 1"),
    Case("RPUSH <key> <value> ; LTRIM <key> 0 -2"),
    Case("LINSERT <key> BEFORE <member> <fresh>", after="LREM <key> 1 <fresh>"),
    Case("LREM <key> 1 <fresh>", before="LINSERT <key> BEFORE <member> <fresh>"),
    *(
        Case(request, before="RPUSH <key> <value>", after="LPOP <key2>")
        for request in (
            "LMOVE <key> <key2> RIGHT LEFT",
            "BLMOVE <key> <key2> RIGHT LEFT 1",
            "RPOPLPUSH <key> <key2>",
            "BRPOPLPUSH <key> <key2> 1",
        )
    ),
]
SET_CASES = [
    *reads("SISMEMBER <key> <member>", "SMISMEMBER <key> <member> <member2> <member3>", "SCARD <key>"),
    *reads("SMEMBERS <key>", "SRANDMEMBER <key>", "SSCAN <key> 0 COUNT 20", "SINTERCARD 2 <key> <key2>"),
    *reads(*(f"{name} <key> <key2>" for name in ("SINTER", "SUNION", "SDIFF"))),
    *undone(DELETE, *(f"{name}STORE <fresh> <key> <key2>" for name in ("SINTER", "SUNION", "SDIFF"))),
    Case("SADD <key> <fresh>", after="SREM <key> <fresh>"),
    Case("SMOVE <key> <key2> <fresh>", before="SADD <key> <fresh>", after="SREM <key2> <fresh>"),
    *prepared("SADD <key> <fresh>", "SREM <key> <fresh>", "SPOP <key>"),
]
INTEGER_SET_CASES = [
    *reads("SISMEMBER <key> <index>", "SMEMBERS <key>", "SINTER <key> <key2>"),
    Case("SADD <key> <serial>", after="SREM <key> <serial>"),
    Case("SINTERSTORE <fresh> <key> <key2>", after=DELETE),
]
SORTED_SET_CASES = [
    *reads("ZCARD <key>", "ZSCORE <key> <member>", "ZMSCORE <key> <member> <member2> <member3>", "ZRANDMEMBER <key>"),
    *reads("ZRANK <key> <member>", "ZREVRANK <key> <member>", tolerates=ZERO),
    *reads("ZSCAN <key> 0 COUNT 20", "ZCOUNT <key> <index> +inf", "ZRANGE <key> <index> <end> WITHSCORES"),
    *reads("ZRANGE <key> 0 -1", "ZREVRANGE <key> <index> <end>", "ZRANGEBYSCORE <key> <index> <end>"),
    *reads("ZREVRANGEBYSCORE <key> <end> <index>", "ZINTERCARD 2 <key> <key2>"),
    *reads(*(f"{name} 2 <key> <key2>" for name in ("ZINTER", "ZUNION", "ZDIFF"))),
    *undone(DELETE, *(f"{name}STORE <fresh> 2 <key> <key2>" for name in ("ZINTER", "ZUNION", "ZDIFF"))),
    Case("ZRANGESTORE <fresh> <key> <index> <end>", after=DELETE),
    Case("ZADD <key> <index>.5 <fresh>", after="ZREM <key> <fresh>"),
    Case("ZINCRBY <key> <index2> <member>", after="ZADD <key> <index> <member>"),
    *prepared("ZADD <key> <index>.5 <fresh>", "ZREM <key> <fresh>"),
    *prepared("ZADD <key> -<serial> <fresh>", "ZPOPMIN <key>", "BZPOPMIN <key> 1", "ZMPOP 1 <key> MIN"),
    *prepared("ZADD <key> -<serial> <fresh>", "BZMPOP 1 1 <key> MIN", "ZREMRANGEBYRANK <key> 0 0"),
    *prepared("ZADD <key> <serial> <fresh>", "ZPOPMAX <key>", "BZPOPMAX <key> 1"),
    *prepared("ZADD <key> <serial> <fresh>", "ZREMRANGEBYSCORE <key> <serial> <serial>"),
]
LEXICAL_CASES = [
    *reads("ZLEXCOUNT <key> [<member> +", "ZRANGEBYLEX <key> [<member> + LIMIT 0 10"),
    *reads("ZREVRANGEBYLEX <key> [<member> - LIMIT 0 10"),
    Case("ZREMRANGEBYLEX <key> [<fresh> [<fresh>", before="ZADD <key> 0 <fresh>"),
]
GEO_CASES = [
    *reads("GEOPOS <key> <member>", "GEODIST <key> <member> <member2>", "GEOHASH <key> <member>"),
    *reads("GEOSEARCH <key> FROMMEMBER <member> BYRADIUS 5 km ASC"),
    *reads("GEORADIUSBYMEMBER <key> <member> 5 km", "GEORADIUSBYMEMBER_RO <key> <member> 5 km"),
    *reads(*(f"{name} <key> <degrees> <degrees2> 5 km" for name in ("GEORADIUS", "GEORADIUS_RO")), tolerates=NOTHING),
    Case("GEOSEARCHSTORE <fresh> <key> FROMMEMBER <member> BYBOX 9 9 km", after=DELETE),
    Case("GEOADD <key> <degrees> <degrees2> <fresh>", after="ZREM <key> <fresh>"),
]
ADD_ENTRY, DELETE_ENTRY = f"XADD <key> <serial>-1 {ENTRY}", "XDEL <key> <serial>-1"
READ_GROUP, ACKNOWLEDGE = "XREADGROUP GROUP group reader COUNT 1 STREAMS <key> >", "XACK <key> group <serial>-1"
DELIVER, RETIRE = f"{ADD_ENTRY} ; {READ_GROUP}", f"{ACKNOWLEDGE} ; {DELETE_ENTRY}"
STREAM_CASES = [
    *reads("XLEN <key>", "XRANGE <key> <index> + COUNT 10", "XREVRANGE <key> <index> - COUNT 10"),
    *reads("XREAD COUNT 10 STREAMS <key> <index>-0"),
    Case("XINFO STREAM <key>", tolerates=ZERO),
    Case("XGROUP CREATECONSUMER <key> group <fresh>", after="XGROUP DELCONSUMER <key> group <fresh>"),
    Case(READ_GROUP, before=ADD_ENTRY, after=RETIRE),
    Case(ACKNOWLEDGE, before=DELIVER, after=DELETE_ENTRY),
    Case("XACKDEL <key> group IDS 1 <serial>-1", before=DELIVER),
    Case("XCLAIM <key> group other 0 <serial>-1", before=DELIVER, after=RETIRE),
    Case("XNACK <key> group FAIL IDS 1 <serial>-1", before=DELIVER, after=RETIRE),
    Case("XAUTOCLAIM <key> group other 0 <serial>-1 COUNT 1", DELIVER, RETIRE, tolerates=NOTHING),
    Case("XPENDING <key> group - + 10", DELIVER, RETIRE, tolerates=ZERO),
    *prepared(ADD_ENTRY, DELETE_ENTRY, "XDELEX <key> IDS 1 <serial>-1"),
    Case("XSETID <key> 99999999999-0"),
    Case(f"XADD <key> * {ENTRY}", after="XTRIM <key> MAXLEN <size>"),
    Case(f"XADD <key> MAXLEN <size> * {ENTRY}"),
    Case(f"XADD <key> * {ENTRY} ; XTRIM <key> MAXLEN <size>", tolerates=ZERO),
]
HYPERLOGLOG_CASES = [
    *reads("PFCOUNT <key>", "PFCOUNT <key> <key2>"),
    Case("PFMERGE <fresh> <key> <key2>", after=DELETE),
    # Known members leave a sparse HyperLogLog sparse.
    *reads("PFADD <key> <key>:<member>", "PFADD <key> <key>:<member> ; PFCOUNT <key>", tolerates=ZERO),
]
ITEM = """'{"id":<index>,"name":"<value>","on":true,"tags":["a","b"]}'"""
AT = "<key> $.items[<index>]"
JSON_CASES = [
    *reads("JSON.GET <key>", f"JSON.GET {AT}", "JSON.MGET <key> <key2> $.items[<index>].id", f"JSON.TYPE {AT}"),
    *reads(f"JSON.SET {AT} {ITEM}", f"JSON.MSET {AT}.id 1 <key2> $.items[0].id 2", f"JSON.MERGE {AT} {ITEM}"),
    *reads(f"JSON.NUMINCRBY {AT}.id 1", f"JSON.NUMMULTBY {AT}.id 1", f"JSON.NUMPOWBY {AT}.id 1"),
    *reads(f"JSON.STRLEN {AT}.name", "JSON.ARRLEN <key> $.items", f"JSON.OBJKEYS {AT}", f"JSON.OBJLEN {AT}"),
    *reads(f"""JSON.ARRINDEX {AT}.tags '"b"'""", f"JSON.ARRTRIM {AT}.tags 0 1", "JSON.DEBUG MEMORY <key>"),
    *reads(f"JSON.TOGGLE {AT}.on", f"JSON.RESP {AT}", tolerates=ZERO),
    Case(f"""JSON.STRAPPEND {AT}.name '"x"'""", after=f"JSON.SET {AT} {ITEM}"),
    *undone("JSON.ARRPOP <key> $.items", "JSON.ARRAPPEND <key> $.items 1"),
    *undone(f"JSON.ARRPOP {AT}.tags 0", f"JSON.ARRINSERT {AT}.tags 0 1"),
    *prepared("JSON.ARRAPPEND <key> $.items 1", "JSON.ARRPOP <key> $.items"),
    *prepared("JSON.SET <key> $.n<serial> 1", "JSON.DEL <key> $.n<serial>", "JSON.FORGET <key> $.n<serial>"),
    Case("JSON.CLEAR <key> $.n<serial>", before="JSON.SET <key> $.n<serial> [1]", after="JSON.DEL <key> $.n<serial>"),
]
BLOOM_CASES = [
    *reads("BF.EXISTS <key> <member>", "BF.MEXISTS <key> <member> <member2>", "BF.INFO <key>", "BF.CARD <key>"),
    *reads("BF.SCANDUMP <key> 0"),
    Case("BF.RESERVE <fresh> 0.01 1000", after=DELETE),
    *reads("BF.ADD <key> <fresh>", "BF.MADD <key> <fresh> <fresh2>", "BF.INSERT <key> ITEMS <fresh>", tolerates=ZERO),
]
INDEX = "FT.CREATE index PREFIX 1 key: SCHEMA title TEXT kind TAG price NUMERIC SORTABLE"
DOCUMENT = "HSET <key> title '<value> <value2> common' kind <value3> price <number>"
SEARCH_CASES = [
    Case(DOCUMENT, tolerates=ZERO, name="HSET of an indexed document"),
    *(
        Case(request, tolerates=ZERO, nests=False)
        for request in (
            "FT.SEARCH index <value>",
            "FT.SEARCH index @kind:{<value>} NOCONTENT",
            "FT.SEARCH index '@price:[<number> +inf]' SORTBY price LIMIT 0 10",
            "FT.AGGREGATE index <value> GROUPBY 1 @kind REDUCE COUNT 0 AS count",
            "FT.TAGVALS index kind",
        )
    ),
]
AVAILABLE_CASES = {
    replace(SHORT_STRINGS, keys=100_000): reads("GET <key>", SET),
    DataSet("counters", "INCRBY <key> <number>", 100_000): reads("INCR <key>"),
    HASHES[0]: [*reads("HGET <key> <member>", "HGETALL <key>"), Case("HSET <key> <member> <value>", tolerates=ZERO)],
    SETS[1]: [*reads("SISMEMBER <key> <member>"), Case("SADD <key> <fresh>", after="SREM <key> <fresh>")],
    SORTED_SETS[1]: [*reads("ZRANGE <key> <index> <end>"), Case("ZADD <key> <number> <member>", tolerates=ZERO)],
}


def available(data_set: DataSet) -> DataSet:
    return replace(data_set, name=f"{data_set.name}, available database", is_available=True)


FAMILIES = [
    Family([SHORT_STRINGS, LONG_STRINGS], STRING_CASES),
    Family([DataSet("strings of 1 MB", SET, 8, value_bytes=(900_000, 1_100_000))], reads("GET <key>", SET)),
    Family([DataSet("strings of 200 bytes", SET, 1000, value_bytes=(150, 250))], reads("LCS <key> <key2>")),
    Family([DataSet("counters", "SET <key> <number>", 100_000)], COUNTER_CASES),
    Family([DataSet("strings with TTLs", f"{SET} EX <number>", 100_000)], KEY_CASES + WHOLE_VALUE_CASES),
    Family(
        [
            DataSet("small bitmaps", "", 2000, (700, 790), (100, 200), create=SET),
            DataSet("bitmaps of 1 MB", "", 4, (6_000_000, 7_000_000), (900_000, 1_100_000), create=SET),
        ],
        BITMAP_CASES,
    ),
    Family(
        [
            DataSet("small sparse bitmaps", "SETBIT <key> 999 1", 2000),
            DataSet("sparse bitmaps of 1 MB", "SETBIT <key> 8<number> 1", 4),
        ],
        reads("BITPOS <key> 1"),
    ),
    Family(HASHES, WHOLE_VALUE_CASES + HASH_CASES),
    Family(LISTS, WHOLE_VALUE_CASES + LIST_CASES),
    Family(SETS, WHOLE_VALUE_CASES + SET_CASES),
    Family([DataSet("integer sets", "SADD <key> | <index>", 500, (300, 400), length="SCARD")], INTEGER_SET_CASES),
    Family(SORTED_SETS, WHOLE_VALUE_CASES + SORTED_SET_CASES),
    Family(collections("lexical sets", "ZADD <key> | 0 <member>", "ZCARD"), LEXICAL_CASES),
    Family(collections("geo sets", "GEOADD <key> | <degrees> <degrees2> <member>", "ZCARD"), GEO_CASES),
    Family(STREAMS, STREAM_CASES),
    Family(collections("HyperLogLogs", "PFADD <key> | <key>:<member>", ""), HYPERLOGLOG_CASES),
    Family(
        [DataSet("dense HyperLogLogs", "PFADD <key> | <fresh>", 8, (4000, 6000))],
        reads("PFADD <key> <fresh>", "PFADD <key> <fresh> ; PFCOUNT <key>", tolerates=ZERO),
    ),
    Family(
        [
            replace(data_set, create="""JSON.SET <key> $ '{"items":[]}'""")
            for data_set in collections("documents", f"JSON.ARRAPPEND <key> $.items | {ITEM}", "JSON.OBJLEN")
        ],
        JSON_CASES,
    ),
    Family(collections("Bloom filters", "BF.MADD <key> | <member>", ""), BLOOM_CASES),
    Family([DataSet("indexed hashes", DOCUMENT, 20_000, first=INDEX)], SEARCH_CASES),
    *(
        Family([available(data_set)], [replace(case, nests=False) for case in cases])
        for data_set, cases in AVAILABLE_CASES.items()
    ),
]
