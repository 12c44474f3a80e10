//! Behaviour switches that depend on the cluster version or on the membership. Each changes the results of
//! later calls, so the caller must log when it is enabled. The store's snapshot doesn't contain them.

use crate::store::Store;

/// A behaviour switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Store strings with annotations. A key's revision changes with its annotation.
    Annotations,
    /// Stage ranges until `Store::commit_repair`.
    StageRanges,
    /// Defer a batch with a flush until everything in its sender's context has been seen.
    DeferFlushes,
    /// Label writes with their key's generation, keep TTLs apart from the data, and write single bits. A
    /// replica that merges such an element enables this by itself.
    Generations,
    /// Keep the TTLs of hash fields apart from their data, and hide expired fields until they are collected.
    /// It implies `Rule::Generations`, and is enabled by a merge in the same way.
    FieldTtls,
    /// Whether this is the only replica. If so, no deltas are built from the next batch on, and replicas that
    /// join later fetch ranges. This changes where large batches end.
    Standalone(bool),
}

/// The enabled switches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) annotates: bool,
    pub(crate) stages_ranges: bool,
    pub(crate) defers_flushes: bool,
    pub(crate) has_generations: bool,
    pub(crate) has_field_ttls: bool,
    pub(crate) is_standalone: bool,
}

impl Store {
    /// Puts a rule into effect.
    pub fn enable(&mut self, rule: Rule) {
        match rule {
            Rule::Annotations => self.rules.annotates = true,
            Rule::StageRanges => self.rules.stages_ranges = true,
            Rule::DeferFlushes => self.rules.defers_flushes = true,
            Rule::Generations => self.rules.has_generations = true,
            Rule::FieldTtls => (self.rules.has_generations, self.rules.has_field_ttls) = (true, true),
            Rule::Standalone(is_standalone) => self.rules.is_standalone = is_standalone,
        }
    }

    /// Whether a rule is in effect.
    pub fn is_enabled(&self, rule: Rule) -> bool {
        match rule {
            Rule::Annotations => self.rules.annotates,
            Rule::StageRanges => self.rules.stages_ranges,
            Rule::DeferFlushes => self.rules.defers_flushes,
            Rule::Generations => self.rules.has_generations,
            Rule::FieldTtls => self.rules.has_field_ttls,
            Rule::Standalone(is_standalone) => self.rules.is_standalone == is_standalone,
        }
    }
}
