//! Specs of the transaction commands. The gateway queues the commands after MULTI and has the shards of their
//! keys execute them atomically.

use crate::spec::{self, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};

const fn transactions(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Transactions, Scope::Connection)
}

const WATCHED_KEYS: &[KeySpec] = &[spec::at(1, -1, 1, &[K::RO])];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] =
    &[
        transactions(768, "multi", 1)
            .flags(&[F::NOSCRIPT, F::LOADING, F::STALE, F::FAST, F::ALLOW_BUSY])
            .docs("1.2.0", "O(1)", "Begins a transaction: later commands are queued until EXEC."),
        transactions(769, "exec", 1).flags(&[F::NOSCRIPT, F::LOADING, F::STALE, F::SKIP_SLOWLOG]).docs(
            "1.2.0",
            "As long as its commands take",
            "Executes the queued commands atomically, unless a watched key has changed.",
        ),
        transactions(770, "discard", 1)
            .flags(&[F::NOSCRIPT, F::LOADING, F::STALE, F::FAST, F::ALLOW_BUSY])
            .docs("2.0.0", "O(N) for N queued commands", "Drops the queued commands."),
        transactions(771, "watch", -2)
            .flags(&[F::NOSCRIPT, F::LOADING, F::STALE, F::FAST, F::ALLOW_BUSY])
            .keys_at(WATCHED_KEYS)
            .docs(
                "2.2.0",
                "O(1) for every key",
                "Makes the next EXEC fail if one of the keys changes before it.",
            ),
        transactions(772, "unwatch", 1)
            .flags(&[F::NOSCRIPT, F::LOADING, F::STALE, F::FAST, F::ALLOW_BUSY])
            .docs("2.2.0", "O(1)", "Stops watching all keys."),
    ];
