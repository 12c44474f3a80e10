//! The large values, and the commands that run on them. `parse` in the parent module explains the notation.

/// Each value's key, and the commands that make it. A case gets the values whose keys begin one of its
/// arguments. Most collections have many small elements, and a large one at each end.
pub const SETUP: &[(&str, &str)] = &[
    ("string", "SET string BIG"),
    ("number", "SET number 5"),
    ("text", "SETRANGE text 999 x"),
    ("sketch", "PFADD sketch (@)"),
    ("list", "RPUSH list BIG (@) BIGy"),
    ("same", "RPUSH same (x); RPUSH same (x); RPUSH same y (x)"),
    ("set", "SADD set BIG (@)"),
    ("ints", "SADD ints (@)"),
    ("hash", "HSET hash big BIG count 1 (@ v); HEXPIRE hash 100 FIELDS 20000 (@)"),
    ("zset", "ZADD zset -1 BIG (@ @) 1e9 BIGy"),
    ("geo", "GEOADD geo (13.@ 38.@ @)"),
    (
        "stream",
        "XADD stream 0-1 f BIG; XADD stream @ f v; XGROUP CREATE stream new 0; XGROUP CREATE stream busy 0; \
      XREADGROUP GROUP busy c STREAMS stream >",
    ),
    (
        "crowd",
        "XGROUP CREATE crowd g 0 MKSTREAM; XADD crowd @ f v; XREADGROUP GROUP g c@ COUNT 1 STREAMS crowd >; \
      XGROUP CREATE crowd g@ 0",
    ),
    (
        "json",
        r#"JSON.SET json $ {"many":NUMBERS,"long":["BIG"],"s":"x","t":true,"o":{}}; JSON.SET json $.o.k@ []"#,
    ),
    ("filter", "BF.RESERVE filter 0.001 1000000"),
    ("full", "BF.RESERVE full 0.001 100 EXPANSION 10000; BF.MADD full 1"),
];

/// The cases, separated by semicolons and line ends.
pub const CASES: &str = r#"
GET string; SET string x; SET string x GET; SET new BIG; SET string x IFDNE 0123456789abcdef; SET string x IFEQ x; GETSET string x
GETDEL string; GETEX string EX 9; SETNX new BIG; SETEX new 9 BIG; PSETEX new 9 BIG; MGET string string number; MGET (text)
MSET (@ v); MSETNX (@ v); MSETEX 20000 (@ v) EX 9; APPEND string x; STRLEN string; GETRANGE string 0 -1; SUBSTR string 0 9
SETRANGE string 9000000 x; SETRANGE string 5 x; DELEX string IFDNE 0123456789abcdef; DIGEST string; DELIFEQ string x
INCR number; DECR number; INCRBY number 2; DECRBY number 2; INCRBYFLOAT number 0.5; INCREX number; LCS text text; LCS text text IDX
SETBIT string 72000000 1; SETBIT string 5 1; GETBIT string 5; BITCOUNT string; BITPOS string 0; BITOP OR new string string string
BITFIELD string SET u8 72000000 1; BITFIELD string (GET u8 @); BITFIELD_RO string GET u8 0
PFADD sketch (x@); PFCOUNT sketch sketch; PFMERGE new sketch; PFDEBUG GETREG sketch
DEL list set hash zset stream json filter; UNLINK zset; EXISTS hash; TYPE hash; RENAME zset new; RENAMENX string new; MOVE zset 2
TOUCH hash; OBJECT ENCODING hash; OBJECT IDLETIME hash; OBJECT REFCOUNT hash; OBJECT FREQ none; OBJECT REVISION none; MEMORY USAGE zset
COPY string new; COPY list new; COPY set new; COPY hash new; COPY zset new; COPY stream new; COPY json new; COPY filter new
DUMP string; DUMP list; DUMP set; DUMP hash; DUMP zset; DUMP stream; DUMP crowd; DUMP json; DUMP filter
RESTORE new 0 DUMP:string; RESTORE new 0 DUMP:ints; RESTORE new 0 DUMP:zset; RESTORE new 0 DUMP:stream; RESTORE-ASKING zset 0 DUMP:number REPLACE; FLUSHDB; FLUSHALL
EXPIRE string 9; PEXPIRE hash 9; EXPIREAT zset 1; PEXPIREAT list 1; TTL hash; PTTL hash; EXPIRETIME hash; PEXPIRETIME hash; PERSIST hash
HSET hash (x@ v); HSETNX hash new BIG; HMSET hash big x; HGET hash big; HMGET hash big big big; HGETALL hash; HDEL hash (@); HEXISTS hash big
HLEN hash; HKEYS hash; HVALS hash; HSTRLEN hash big; HINCRBY hash count 1; HINCRBYFLOAT hash count 1; HRANDFIELD hash -90000 WITHVALUES
HRANDFIELD hash 15000; HRANDFIELD hash; HSCAN hash 0 COUNT 10000; HEXPIRE hash 9 FIELDS 20000 (@); HPEXPIRE hash 9 FIELDS 1 big
HEXPIREAT hash 1 FIELDS 1 big; HPEXPIREAT hash 1 FIELDS 1 big; HPERSIST hash FIELDS 1 1; HTTL hash FIELDS 20000 (@); HPTTL hash FIELDS 1 1
HEXPIRETIME hash FIELDS 1 1; HPEXPIRETIME hash FIELDS 1 1; HGETDEL hash FIELDS 1 big; HGETEX hash EX 9 FIELDS 2 big big; HSETEX hash EX 9 FIELDS 1 big x
LPUSH list (x); RPUSH list BIG; LPUSHX list x; RPUSHX list x; LPOP list; LPOP list 90000; RPOP list 90000; LLEN list; LINDEX list 0; LSET list 0 x
LINSERT list AFTER 9999 x; LRANGE list 0 -1; LRANGE list 5 9; LREM same 0 x; LTRIM list 9999 9999; LPOS same x COUNT 0; LMOVE list new LEFT LEFT
RPOPLPUSH list list; LMPOP 1 list LEFT COUNT 90000; BLPOP list 0; BRPOP list 0; BLMOVE list new LEFT LEFT 0; BRPOPLPUSH list new 0
BLMPOP 0 1 list RIGHT COUNT 90000
SADD set (x@); SREM set (@); SISMEMBER set 1; SMISMEMBER set (@); SMEMBERS set; SCARD set; SPOP ints 15000; SPOP set 90000; SRANDMEMBER ints -90000
SRANDMEMBER ints 15000; SMOVE set new 1; SINTER set ints; SINTERCARD 2 set ints; SINTERSTORE new set ints; SUNION set ints set ints
SUNIONSTORE new set ints; SDIFF set none; SDIFFSTORE set set none; SSCAN set 0 COUNT 10000
SORT ints; SORT list BY nosort GET # GET # GET # GET # GET # GET # GET # GET # GET # GET # GET # GET #; SORT list ALPHA LIMIT 0 1; SORT ints BY x* ALPHA; SORT list BY nosort STORE new; SORT zset ALPHA GET # GET # STORE new; SORT_RO set ALPHA
ZADD zset (@ x@); ZINCRBY zset 1 1; ZREM zset (@); ZCARD zset; ZSCORE zset 1; ZMSCORE zset (@); ZRANK zset 1; ZREVRANK zset 1
ZRANDMEMBER geo -90000 WITHSCORES; ZSCAN zset 0 COUNT 10000; ZCOUNT zset 0 inf; ZLEXCOUNT zset - +; ZRANGE zset 0 -1 WITHSCORES; ZRANGE zset 5 9
ZRANGESTORE new zset 0 -1; ZRANGESTORE new geo 0 -1; ZREVRANGE zset 0 -1; ZRANGEBYSCORE zset -inf inf; ZREVRANGEBYSCORE zset inf -inf; ZRANGEBYLEX zset - +
ZREVRANGEBYLEX zset + -; ZREMRANGEBYRANK zset 1 -2; ZREMRANGEBYSCORE zset -inf inf; ZREMRANGEBYLEX zset - +; ZPOPMIN geo 90000; ZPOPMAX zset
ZMPOP 1 zset MIN COUNT 90000; BZPOPMIN zset 0; BZPOPMAX zset 0; BZMPOP 0 1 zset MAX COUNT 90000; ZUNION 4 geo ints geo ints WITHSCORES
ZINTER 2 zset ints; ZDIFF 2 geo none; ZUNIONSTORE new 2 zset set; ZINTERSTORE new 2 geo ints; ZDIFFSTORE new 2 zset none; ZINTERCARD 2 zset ints
GEOADD geo (14.@ 38 x@); GEOPOS geo (@); GEODIST geo 1 2; GEOHASH geo (@); GEOSEARCH geo FROMMEMBER 1 BYRADIUS 900 km WITHCOORD WITHDIST
GEOSEARCH geo FROMMEMBER 1 BYRADIUS 900 km COUNT 1; GEOSEARCHSTORE new geo FROMMEMBER 1 BYRADIUS 900 km; GEORADIUS geo 13 38 900 km STORE new
GEORADIUS_RO geo 13 38 900 km; GEORADIUSBYMEMBER geo 1 900 km ASC; GEORADIUSBYMEMBER_RO geo 1 900 km
XADD stream * f BIG; XADD stream MAXLEN 1 * f v; XADD stream MAXLEN 1 DELREF * f v; XLEN stream; XRANGE stream - +; XREVRANGE stream + - COUNT 2
XDEL stream (@); XTRIM stream MAXLEN 1; XTRIM stream MINID 19999 DELREF; XSETID stream 99999; XREAD STREAMS stream stream 0 0
XREADGROUP GROUP new c STREAMS stream >; XREADGROUP GROUP new c NOACK STREAMS stream >; XREADGROUP GROUP busy c STREAMS stream 0
XREADGROUP GROUP new c COUNT 9000 STREAMS stream stream > >; XREADGROUP GROUP busy d CLAIM 0 STREAMS stream >; XREADGROUP GROUP busy c COUNT 2 STREAMS stream 5
XGROUP CREATE stream more 0; XGROUP SETID stream busy 0; XGROUP DESTROY stream busy; XGROUP CREATECONSUMER stream busy d; XGROUP DELCONSUMER stream busy c
XACK stream busy (@); XCLAIM stream busy d 0 0-1 0-1; XCLAIM stream new d 0 (@) FORCE JUSTID; XAUTOCLAIM stream busy d 0 0 COUNT 90000
XAUTOCLAIM stream busy d 0 0 COUNT 90000 JUSTID; XPENDING stream busy - + 90000; XPENDING crowd g; XDELEX stream DELREF IDS 20000 (@)
XACKDEL stream busy IDS 20000 (@); XNACK stream busy FAIL IDS 20000 (@); XCFGSET stream IDMP-MAXSIZE 9; XIDMPRECORD stream p m 5-0
XINFO CONSUMERS crowd g; XINFO GROUPS crowd; XINFO STREAM stream; XINFO STREAM stream FULL COUNT 0; XINFO STREAM crowd FULL
JSON.GET json; JSON.GET json $..*; JSON.GET json $.many[?($.s==1)]; JSON.GET json INDENT xxxxxxxxxxxxxxxx $.many; JSON.GET json $.s; JSON.MGET json json $
JSON.SET new $ NUMBERS; JSON.SET json $.many[*] [1,2,3]; JSON.SET json $.s 1; JSON.MSET new $ NUMBERS json $.s 1 json $.t 1; JSON.MERGE json $.o.* {"a":1}
JSON.DEL json $.many[*]; JSON.FORGET json $.many; JSON.CLEAR json $.many[*]; JSON.TYPE json $..*; JSON.NUMINCRBY json $.many[*] 1
JSON.NUMMULTBY json $.many[0] 2; JSON.NUMPOWBY json $.many[0] 2; JSON.TOGGLE json $.t; JSON.STRAPPEND json $.long[0] "x"; JSON.STRLEN json $.long[0]
JSON.ARRAPPEND json $.o.* 1 2; JSON.ARRINDEX json $.many 2; JSON.ARRINSERT json $.many 0 NUMBERS; JSON.ARRLEN json $.o.*; JSON.ARRPOP json $.long
JSON.ARRPOP json $["long","long","long"]; JSON.ARRTRIM json $.many 5 5; JSON.OBJKEYS json $.o; JSON.OBJLEN json $.o; JSON.RESP json; JSON.DEBUG MEMORY json $..*
BF.RESERVE new 0.001 1000000; BF.ADD filter x; BF.MADD full (@); BF.INSERT new CAPACITY 1000000 ITEMS x; BF.EXISTS filter x; BF.MEXISTS filter (@)
BF.INFO filter; BF.CARD filter; BF.DEBUG filter; BF.SCANDUMP filter 1; BF.LOADCHUNK new 1 HEADER
"#;
