"""The cases for scripts, functions, transactions and the server's own commands."""

import shlex
from dataclasses import replace

from .cases import NOTHING, ZERO, Case, DataSet, Family, reads
from .commands import SET

LIMITER = """
local count = redis.call('INCR', KEYS[1])
redis.call('EXPIRE', KEYS[1], ARGV[1])
return count"""
# A job is added by one script, and then taken and finished by another, with 21 calls in all, after BullMQ's pattern.
ADD_JOB = """
local queue = KEYS[1]
local options = cmsgpack.unpack(cmsgpack.pack({attempts = 3, name = ARGV[1]}))
local id = redis.call('INCR', queue .. ':id')
local job = queue .. ':job:' .. id
if redis.call('EXISTS', job) == 1 then return redis.error_reply('the job exists') end
redis.call('HSET', job, 'name', options.name, 'data', ARGV[2], 'opts', cjson.encode(options), 'timestamp', ARGV[3])
redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 1000, '*', 'event', 'added', 'jobId', id)
redis.call('HMGET', queue .. ':meta', 'paused', 'concurrency')
redis.call('LPUSH', queue .. ':wait', id)
redis.call('ZADD', queue .. ':marker', 0, '0')
redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 1000, '*', 'event', 'waiting', 'jobId', id)
return id"""
FINISH_JOB = """
local queue = KEYS[1]
redis.call('ZRANGEBYSCORE', queue .. ':delayed', 0, ARGV[3], 'LIMIT', 0, 1000)
redis.call('HMGET', queue .. ':meta', 'paused', 'concurrency')
local id = redis.call('RPOPLPUSH', queue .. ':wait', queue .. ':active')
local job = queue .. ':job:' .. id
redis.call('SET', job .. ':lock', ARGV[1], 'PX', 30000)
redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 1000, '*', 'event', 'active', 'jobId', id)
redis.call('HSET', job, 'processedOn', ARGV[3])
redis.call('HINCRBY', job, 'attempts', 1)
local fields = redis.call('HGETALL', job)
if redis.call('GET', job .. ':lock') ~= ARGV[1] then return redis.error_reply('the lock is lost') end
redis.call('DEL', job .. ':lock')
redis.call('LREM', queue .. ':active', -1, id)
redis.call('DEL', job)
redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 1000, '*', 'event', 'completed', 'jobId', id)
return fields"""
RECORD = """
local record = {id = tonumber(ARGV[2]), name = ARGV[1], tags = {}, nested = {ratio = 0.25, on = true}}
for n = 1, 20 do record.tags[n] = ARGV[1] .. n end"""
# Scripts that make no call, so that they show the cost of Lua and its libraries.
COMPUTATIONS = {
    "returns at once": "return 1",
    "uses cjson": f"{RECORD} return cjson.decode(cjson.encode(record)).id",
    "uses cmsgpack": f"{RECORD} return cmsgpack.unpack(cmsgpack.pack(record)).id",
    "uses string functions": """
local parts = {}
for n = 1, 10 do
  local text = string.format('%s:%d', ARGV[1], n)
  parts[n] = string.upper(string.sub(text, 2, 12)) .. string.gsub(text, '%d', '#') .. string.find(text, ':', 1, true)
end
return string.len(string.match(table.concat(parts, ','), '[^,]+$'))""",
    "sorts a table": """
local numbers = {}
for n = 1, 100 do numbers[n] = (n * ARGV[2]) % 1009 + 1 end
table.sort(numbers)
return numbers[50]""",
}
READ = "return redis.call('GET', KEYS[1])"
LIBRARY = "#!lua name=library\n" + "\n".join(
    f"redis.register_function{{function_name = 'read{number}', flags = {{'no-writes'}}, "
    f"callback = function(keys, args) return {{redis.call('GET', keys[1]), {number + 1}}} end}}"
    for number in range(30)
)

SCRIPT_CASES = [
    Case("EVALSHA <sha> 1 <key> <number>", scripts=[LIMITER], name="the rate limiter script"),
    Case("EVALSHA_RO <sha> 1 <key>", scripts=[READ], name="EVALSHA_RO of a GET"),
    *(Case(f"{name} {shlex.quote(READ)} 1 <key>", name=f"{name} of a GET") for name in ("EVAL", "EVAL_RO")),
    *(Case(f"{name} read17 1 <key>", name=f"{name} in a library of 30 functions") for name in ("FCALL", "FCALL_RO")),
    *(
        Case("EVALSHA <sha> 0 <value> <number>", scripts=[script], name=f"a script that {does}")
        for does, script in COMPUTATIONS.items()
    ),
    Case("MULTI ; INCR <key> ; EXPIRE <key> <number> ; EXEC", nests=False),
    Case("WATCH <fresh> ; MULTI ; SET <fresh> <value> ; EXEC", after="DEL <fresh>", nests=False),
    Case("WATCH <key> ; UNWATCH", nests=False),
    Case("MULTI ; INCR <key> ; DISCARD", nests=False),
]
JOB_ARGUMENTS = "1 <key> <fresh> <value> <number>"
JOB = Case(
    f"EVALSHA <sha> {JOB_ARGUMENTS} ; EVALSHA <sha2> {JOB_ARGUMENTS}",
    scripts=[ADD_JOB, FINISH_JOB],
    name="a job of two scripts with 21 calls",
)
QUEUE = "SET <key>:id 0 ; ZADD <key>:marker 0 0 ; XADD <key>:events * event created ; HSET <key>:meta version 1"
INFO, DBSIZE = Case("INFO", nests=False), Case("DBSIZE")
SERVER_CASES = [
    *reads("PING", "ECHO <value>", "TIME"),
    INFO,
    DBSIZE,
    *(Case(request, nests=False) for request in ("SELECT 0", "CLIENT SETNAME <fresh>", "CONFIG GET maxmemory")),
    Case("PUBLISH <fresh> <value>", tolerates=ZERO, name="PUBLISH without subscribers"),
    Case("PUBSUB NUMSUB <fresh>", tolerates=NOTHING),
    *(
        Case(f"{kind}SUBSCRIBE <fresh> ; {kind}UNSUBSCRIBE <fresh>", tolerates=ZERO, nests=False)
        for kind in ("", "P", "S")
    ),
]
USER = "on nopass ~<value>:* +@read"
SOME_STRINGS = DataSet("10,000 strings", SET, 10_000)

FAMILIES = [
    Family(
        [DataSet("limits", "SET <key> <number> EX <number>", 100_000, first=f"FUNCTION LOAD {shlex.quote(LIBRARY)}")],
        SCRIPT_CASES,
    ),
    Family([DataSet("one queue", QUEUE, 1, value_bytes=(50, 150))], [JOB]),
    Family([SOME_STRINGS], SERVER_CASES),
    Family([replace(SOME_STRINGS, name="16 shards", shards=16)], [DBSIZE, Case("MGET <key> <key2> <key3>")]),
    Family([replace(SOME_STRINGS, name="3,000 clients", idle_clients=3000)], [INFO]),
    Family(
        [DataSet("1,000 users", f"ACL SETUSER <key> {USER}", 1000, operations_max=96)],
        [Case(f"ACL SETUSER <fresh> {USER}", after="ACL DELUSER <fresh>", nests=False, name="ACL SETUSER")],
    ),
]
