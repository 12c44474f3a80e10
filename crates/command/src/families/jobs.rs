//! Specs of the JOB commands. They change or read the catalog, and the shards' leaders do the work.

use crate::spec::{Flags as F, Group, Scope, Spec};

const fn job(id: u16, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    Spec::new(id, name, arity, Group::Scripting, Scope::Node)
        .flags(&[F::NOSCRIPT, F::NO_MULTI])
        .docs("7.2.0", "O(1)", summary)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[Spec::new(960, "job", -2, Group::Scripting, Scope::Node)
    .docs("7.2.0", "Depends on the subcommand.", "Jobs, which process each key of a database exactly once.")
    .with_subcommands(&[
        job(
            961,
            "job|start",
            -4,
            "name function [MATCH pattern] [TYPE type] [COMBINE function] [MERGE function] [RATE keys-per-second] \
             [SKIP n] [DRYRUN] [LIBRARY code | LOAD code] [LITERAL] [ARGS arg …]: runs a function on all keys of the database, a page at a time.",
        )
        .flags(&[F::MAY_REPLICATE]),
        job(962, "job|status", 3, "name: returns a job's state, counts and progress by shard."),
        job(963, "job|result", 3, "name: returns the result of a job that is done."),
        job(964, "job|errors", 3, "name: lists the keys on which a job's function has failed."),
        job(965, "job|pause", 3, "name: stops a job until it is resumed. After the reply it writes nothing."),
        job(966, "job|resume", 3, "name: continues a paused job."),
        job(967, "job|cancel", 3, "name: ends a job. After the reply it writes nothing."),
        job(968, "job|delete", 3, "name: deletes a job that has ended, with its result."),
        job(969, "job|wait", 4, "name seconds: waits until a job has ended or is paused, and returns its state."),
        job(970, "job|rate", 4, "name keys-per-second: limits a job's rate. 0 removes the limit."),
        job(971, "job|list", 2, "Lists the jobs, oldest first."),
        Spec::new(972, "job|help", 2, Group::Scripting, Scope::Node)
            .flags(&[F::LOADING, F::STALE])
            .docs("7.2.0", "O(1)", "Explains the subcommands."),
    ])];
