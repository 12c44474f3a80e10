//! The ids of the commands that other code treats specially: `spec.id == id::EXEC`.
//!
//! A constant is its command's name in upper case, with `_` for `|`, `-` and `.`. Its value is looked up in
//! the table at compile time, so a name that isn't there fails the build.

use crate::spec::{CommandId, Spec};
use crate::table::COMMANDS;

macro_rules! ids {
    ($($name:ident)*) => {
        $(
            /// The id of the command of this name.
            pub const $name: CommandId =
                find(&COMMANDS, stringify!($name).as_bytes()).expect("the table has this command");
        )*
    };
}

ids! {
    ACL ACL_DELUSER ACL_SETUSER AUTH BITFIELD BITOP BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX
    BZPOPMIN CLIENT_CACHING CLIENT_REPLY CLIENT_TRACKING CLUSTER_COUNTKEYSINSLOT CLUSTER_GETKEYSINSLOT
    CLUSTER_SLOT_STATS CONFIG CONFIG_GET CONFIG_SET COPY DATABASE_CREATE DATABASE_DROP DATABASE_INFO
    DATABASE_LIST DATABASE_MODE DATABASE_SET DBSIZE DEBUG DECR DECRBY DEL DELEX DELIFEQ DISCARD DUMP EVAL
    EVALSHA EVALSHA_RO EVAL_RO EXEC EXISTS EXPIRE EXPIREAT EXPIRETIME FCALL FCALL_RO FLUSHALL FLUSHDB
    FT_ALIASADD FT_ALIASDEL FT_ALIASUPDATE FT_ALTER FT_CREATE FT_CURSOR FT_DROPINDEX FT_INFO FT_SEARCH
    FT__LIST FUNCTION FUNCTION_DELETE FUNCTION_DUMP FUNCTION_FLUSH FUNCTION_LIST FUNCTION_LOAD
    FUNCTION_RESTORE FUNCTION_STATS GEORADIUS GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEORADIUS_RO GET GETDEL
    GETEX GETSET HDEL HELLO HEXISTS HEXPIRE HEXPIREAT HGETALL HGETDEL HGETEX HINCRBY HKEYS HLEN HMSET HPEXPIRE
    HPEXPIREAT HRANDFIELD HSCAN HSET HSETEX HSETNX HVALS INCR INCRBY INCREX INFO JOB JOB_CANCEL JOB_HELP
    JOB_START JSON_ARRINDEX JSON_GET JSON_MGET JSON_MSET JSON_NUMINCRBY JSON_NUMMULTBY JSON_NUMPOWBY
    JSON_OBJKEYS JSON_RESP JSON_SET JSON_STRAPPEND KEYS LCS LLEN LMOVE LMPOP LPUSH LRANGE LTRIM MEMORY
    MEMORY_STATS MEMORY_USAGE MGET MIGRATE MONITOR MOVE MSET MSETEX MSETNX MULTI OBJECT OBJECT_ENCODING
    OBJECT_FREQ OBJECT_IDLETIME OBJECT_REFCOUNT OBJECT_REVISION PERSIST PEXPIRE PEXPIREAT PEXPIRETIME PFADD
    PFCOUNT PFMERGE PING PSETEX PSUBSCRIBE PSYNC PTTL PUBLISH PUBSUB PUNSUBSCRIBE QUIT RANDOMKEY RENAME
    RENAMENX RESET RESTORE RESTORE_ASKING RPOPLPUSH RPUSH SADD SCAN SCARD SCRIPT SCRIPT_EXISTS SCRIPT_FLUSH
    SCRIPT_LOAD SCRIPT_SHOW SDIFF SDIFFSTORE SELECT SENTINEL_GET_MASTER_ADDR_BY_NAME SET SETBIT SETEX SETNX
    SETRANGE SHUTDOWN SIHAI_GATHER SIHAI_REMOVE SIHAI_STATUS SINTER SINTERCARD SINTERSTORE SISMEMBER SMEMBERS
    SMOVE SORT SORT_RO SPOP SPUBLISH SREM SSUBSCRIBE STRLEN SUBSCRIBE SUNION SUNIONSTORE SUNSUBSCRIBE SWAPDB
    SYNC TIME TOUCH TTL TYPE UNLINK UNSUBSCRIBE UNWATCH WAIT WAITAOF WATCH XACK XADD XINFO_STREAM XLEN XREAD
    XREADGROUP ZADD ZCARD ZDIFF ZDIFFSTORE ZINCRBY ZINTER ZINTERCARD ZINTERSTORE ZMPOP ZPOPMAX ZPOPMIN ZRANGE
    ZRANGESTORE ZREM ZREVRANGE ZSCORE ZUNION ZUNIONSTORE
}

const fn find(mut specs: &[Spec], constant: &[u8]) -> Option<CommandId> {
    while let [spec, rest @ ..] = specs {
        let name = spec.name.as_bytes();
        if spells_prefix(constant, name) {
            if name.len() == constant.len() {
                return Some(spec.id);
            }
            if let Some(id) = find(spec.subcommands, constant) {
                return Some(id);
            }
        }
        specs = rest;
    }
    None
}

/// Whether `constant` begins with the spelling of `name`.
const fn spells_prefix(mut constant: &[u8], mut name: &[u8]) -> bool {
    while let ([spelt, constant_rest @ ..], [byte, name_rest @ ..]) = (constant, name) {
        let expected = if matches!(*byte, b'|' | b'-' | b'.') { b'_' } else { byte.to_ascii_uppercase() };
        if *spelt != expected {
            return false;
        }
        (constant, name) = (constant_rest, name_rest);
    }
    name.is_empty()
}

#[cfg(test)]
mod tests {
    use super::{COMMANDS, find};

    #[test]
    fn the_spelling_of_every_command_finds_its_own_id_and_container() {
        for container in &COMMANDS {
            for spec in std::iter::once(container).chain(container.subcommands) {
                let constant = spec.name.to_ascii_uppercase().replace(['|', '-', '.'], "_");
                assert_eq!(find(&COMMANDS, constant.as_bytes()), Some(spec.id), "{constant}");
                assert_eq!(spec.container(), container.id, "{constant}");
            }
        }
        assert_eq!(find(&COMMANDS, b"CONFIG_"), None);
    }
}
