//! Random writes, made from templates.
//!
//! A template has `;` between its commands. A capital letter after `$` stands for one of a few keys of a
//! type, so that transactions conflict, `$n` for a small number and `$d` for a digit. `%` is the root of a
//! JSONPath.

use base::Rng;

/// The number of keys of each type.
const KEYS: u64 = 5;

/// Templates that every release takes.
pub const SINCE_0_1_0: &[&str] = &[
    "INCRBY $C $n",
    "APPEND $T $n",
    "SETRANGE $T $n x",
    "MSETNX $T $n $T $n",
    "GETEX $T EX 900$n",
    "BITOP XOR $T $T $T",
    "RENAME $T $T",
    "COPY $L $L REPLACE",
    "DEL $T $S $Z",
    "PFADD $P $n",
    "PFMERGE $P $P",
    "RPUSH $L $n $n",
    "LREM $L 1 $n",
    "LMOVE $L $L LEFT RIGHT",
    "BLMOVE $L $L RIGHT LEFT 0.01",
    "BRPOP $L $L $L 0.01",
    "SORT $S STORE $L",
    "SADD $S $n $n $n",
    "SPOP $S",
    "SMOVE $S $S $n",
    "SDIFFSTORE $S $S $S",
    "HINCRBYFLOAT $H $n 0.$n",
    "HEXPIRE $H 900$n FIELDS 1 $n",
    "HDEL $H $n",
    "ZINCRBY $Z 0.$n $n",
    "ZUNIONSTORE $Z 2 $Z $S AGGREGATE MAX",
    "BZPOPMIN $Z $Z 0.01",
    "XADD $X MAXLEN ~ 1$n * n $n",
    "XGROUP CREATE $X group 0 MKSTREAM;XREADGROUP GROUP group $n COUNT 2 STREAMS $X >",
    "MGET $C $C $T",
    "WATCH $C $L;MULTI;INCR $C;LPUSH $L $n;EXEC",
    "WATCH $C $L;MULTI;GET $C;LLEN $L;EXEC",
    "EVAL redis.call('RPUSH',KEYS[1],redis.call('INCR',ARGV[1])) 1 $L $C",
    "EVAL return{redis.call('GET',KEYS[1]),redis.call('LLEN',ARGV[1])} 1 $C $L",
];

/// The commands and options that 0.2.0 has added or changed. `$Y` is a stream that [`prepare_0_2_0`] makes.
pub const SINCE_0_2_0: &[&str] = &[
    "SET $V $n",
    "SET $V $n IFEQ $n",
    "SET $V $n IFNE $n GET",
    "SET $V $n IFDNE 00000000000000a$d",
    "SET $V $n IFDEQ 00000000000000a$d",
    "SET $V $d;DELIFEQ $V $d",
    "DELEX $V IFDNE 00000000000000a$d",
    "INCREX $I BYINT $n UBOUND 9$d SATURATE PXAT 41024448000$d$d ENX",
    "INCREX $I BYINT -$n LBOUND 0",
    "INCREX $F BYFLOAT 0.$n UBOUND 7.5",
    "ZADD $R $n m$n;ZUNIONSTORE $U 2 $R $R WEIGHTS 2 $n AGGREGATE COUNT",
    "GEOADD $G 1$d.$n 3$d.$n p$n;GEOSEARCHSTORE $U $G BYPOLYGON 4 11 31 18 32 17.$n 38 12 37.$n",
    "XADD $Y IDMP p$d m$d * n $n;XADD $Y IDMP p0 m$d * n $n",
    "XADD $Y IDMPAUTO p0 * n $d;XADD $Y * n $n;XADD $Y * n $n",
    "XADD $Y ACKED MAXLEN 1$d * n $n",
    "XADD $Y DELREF MAXLEN ~ 1$d * n $n",
    "XTRIM $Y KEEPREF MINID 4102444800000-$d",
    "XCFGSET $Y IDMP-DURATION 1$n IDMP-MAXSIZE 1$d",
    "XIDMPRECORD $Y p$d r$n 4102444800000-$n",
    "XREADGROUP GROUP group c$d COUNT 3 STREAMS $Y >",
    "XREADGROUP GROUP group c$d COUNT 2 CLAIM $n STREAMS $Y >",
    "XNACK $Y group FAIL IDS 2 4102444800000-$n 4102444800000-$n",
    "XNACK $Y group SILENT IDS 1 4102444800000-$n RETRYCOUNT $d FORCE",
    "XNACK $Y group FATAL IDS 1 4102444800000-$n",
    "XDELEX $Y DELREF IDS 1 4102444800000-$n",
    "XACKDEL $Y group ACKED IDS 2 4102444800000-$n 4102444800000-$n",
    r#"JSON.SET $J % {"n":$n,"f":0.$ne-$n,"t":true,"s":"é$n","a":[$n,1e$n,"x$n"],"o":{"n":-$n.5}}"#,
    r#"JSON.SET $J %.o.m$d {"n":9007199254740993,"s":"\ud83d\ude00"} NX"#,
    "JSON.SET $J %.v [0.$n,$n.$n$n] FPHA FP16",
    r#"JSON.SET $J %.a[?(@=~"^x1[0-9]+")] "matched""#,
    r#"JSON.MSET $J %.n $n $J %.a ["x$n",$n,[$n]]"#,
    r#"JSON.MERGE $J %.o {"m$d":null,"p$d":{"n":$n}}"#,
    "JSON.DEL $J %.a[?(@>1$d)]",
    "JSON.FORGET $J .o.p$d",
    "JSON.CLEAR $J %.o.*",
    "JSON.NUMINCRBY $J %..n 0.$n",
    "JSON.NUMINCRBY $J .n $n",
    "JSON.NUMMULTBY $J %.f 1.$n",
    "JSON.NUMPOWBY $J %.f 0.$n",
    "JSON.TOGGLE $J %.t",
    r#"JSON.STRAPPEND $J %..s "$n""#,
    r#"JSON.ARRAPPEND $J %.a $n "x$n" null"#,
    "JSON.ARRINSERT $J %.a -1 $n.25",
    "JSON.ARRPOP $J %.a $d",
    "JSON.ARRTRIM $J %.a 1 $n",
    "COPY $J $J REPLACE",
    "BF.RESERVE $B 0.0$n1 1$d EXPANSION 3",
    "BF.ADD $B $n$n",
    "BF.MADD $B $n $n$n $n$n",
    "BF.INSERT $B CAPACITY 2$d ERROR 0.00$n1 NONSCALING ITEMS $n$n $n$n $n$n",
    "BF.INSERT $B CAPACITY 4 EXPANSION 2 ITEMS a $n$n $n$n;RENAME $B $B",
];

/// For 0.3.0: swaps, watched keys that come and go, and TTLs and bits in the available database `carts`.
pub const SINCE_0_3_0: &[&str] = &[
    "SWAPDB 0 1",
    "SET $W 1;DEL $W $W",
    "WATCH $W;MULTI;INCR $C;EXEC",
    "SELECT carts;SADD $S $n;EXPIRE $S 900$n;SREM $S $n;SELECT 0",
    "SELECT carts;INCR $C;EXPIRE $C 900$n;PERSIST $C;DEL $C;SELECT 0",
    "SELECT carts;SETBIT $T $n 1;SETBIT $T $n 0;SELECT 0",
    "SELECT carts;HSET $H $d $n;HEXPIRE $H 900$n FIELDS 2 $d $d;HDEL $H $d;SELECT 0",
];

/// For 0.4.0: swaps in transactions, flushes of the indexed database 2, short TTLs, and JSONPath filters on
/// text that isn't ASCII.
pub const SINCE_0_4_0: &[&str] = &[
    "MULTI;INCR $C;SWAPDB 0 1;EXEC",
    "SELECT 2;FLUSHDB;FT.CREATE flushed SCHEMA 1 NUMERIC;HSET $H 1 $n;SELECT 0",
    "SELECT 2;MULTI;FLUSHDB;INCR $C;EXEC;SELECT 0",
    "SELECT 2;EVAL redis.call('FLUSHDB') 0;INCR $C;SELECT 0",
    "SET $E $n NX PX 1$d;PEXPIRE $E 2$d;DEL $E",
    r#"JSON.ARRAPPEND $J %.a "é$n" "É$n";JSON.SET $J %.a[?(@=~"(?i)^é1")] "folded""#,
    r#"JSON.DEL $J %.a[?(@=~"^\\w\\d%")]"#,
];

/// The commands that make the documents and streams of [`SINCE_0_2_0`]. The streams' ids are in the year
/// 2100, so their producers' messages don't expire.
pub fn prepare_0_2_0() -> impl Iterator<Item = String> {
    (0..KEYS).flat_map(|number| {
        [
            format!(r#"JSON.SET J{number} $ {{"n":1,"f":0.5,"t":false,"s":"","a":[1,"x10"],"o":{{}}}}"#),
            format!("XADD Y{number} 4102444800000-1 n 0"),
            format!("XGROUP CREATE Y{number} group 0"),
        ]
    })
}

/// The commands of a template, with random keys and numbers.
pub fn fill(template: &str, rng: &mut Rng) -> Vec<String> {
    let mut parts = template.split('$');
    let mut filled = parts.next().unwrap_or_default().to_string();
    for (kind, rest) in parts.map(|part| part.split_at(1)) {
        filled += &match kind {
            "n" => format!("{}{rest}", rng.below(20)),
            "d" => format!("{}{rest}", rng.below(10)),
            _ => format!("{kind}{}{rest}", rng.below(KEYS)),
        };
    }
    filled.replace('%', "$").split(';').map(str::to_string).collect()
}
