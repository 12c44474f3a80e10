//! Specs of the search commands. Definitions are in the catalog, and the `search` crate has the semantics.

use crate::spec::{Categories, Flags as F, Group, Scope, Spec};

const fn definition(id: u16, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    Spec::new(id, name, arity, Group::Search, Scope::Node)
        .flags(&[F::NOSCRIPT])
        .docs("8.0.0", "O(1)", summary)
}

const fn query(id: u16, name: &'static str, summary: &'static str) -> Spec {
    Spec::new(id, name, -3, Group::Search, Scope::Cluster).flags(&[F::READONLY, F::NOSCRIPT]).docs(
        "8.0.0",
        "O(N), where N is the number of matches of the query's most selective part.",
        summary,
    )
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    definition(830, "ft.create", -3, "Creates an index of hashes or JSON documents.")
        .flags(&[F::WRITE, F::DENYOOM]),
    definition(831, "ft.alter", -6, "Adds fields to an index.").flags(&[F::WRITE, F::DENYOOM]),
    definition(832, "ft.dropindex", -2, "Deletes an index, and with DD its keys.")
        .flags(&[F::WRITE])
        .category(Categories::DANGEROUS),
    definition(833, "ft.info", 2, "Returns an index's definition, size and progress.").flags(&[F::READONLY]),
    definition(834, "ft._list", 1, "Lists the indexes of the database.").flags(&[F::READONLY]),
    definition(835, "ft.aliasadd", 3, "Gives an index another name.").flags(&[F::WRITE]),
    definition(836, "ft.aliasupdate", 3, "Moves an alias to an index, or adds it.").flags(&[F::WRITE]),
    definition(837, "ft.aliasdel", 2, "Deletes an alias.").flags(&[F::WRITE]),
    query(838, "ft.search", "Returns the documents that match a query."),
    query(839, "ft.aggregate", "Transforms, groups and sorts the documents that match a query."),
    Spec { arity: 3, ..query(840, "ft.tagvals", "Returns the distinct tags of a field.") },
    definition(841, "ft.cursor", -4, "Reads or deletes the cursor of an aggregation.").flags(&[F::READONLY]),
];
