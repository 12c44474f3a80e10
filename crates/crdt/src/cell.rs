//! Register and counter semantics of one part (a string, field or score), as pure functions of its elements.
//! Functions that describe a write return an `Edit`.
//!
//! - Concurrently written values are kept as siblings, and the newest is read. Dropping the loser would not
//!   be a lattice join: replicas that merge a deletion of the winner before or after the loser would diverge
//!   for good.
//! - An increment applies to its *base*, the value that its writer read. If no value is left, the surviving
//!   increments count from zero.
//! - The increments of one origin on one base form a *chain*, of which only the latest total is stored.
//!   Deleting another origin's chain leaves a *baseline*, the total that was observed, so that exactly the
//!   unobserved increments still count. The chain's owner folds the baseline into the chain and removes it.

use crate::HllMerge;
use crate::amount::Unit;
use crate::element::{Content, Counter, Deadline, Element, Payload, Register, Stamp, Ttl};
use crate::generation::Generation;
use crate::i256::I256;
use alloc::borrow::Cow;
use alloc::vec::Vec;
use base::{Dot, Origin};
use smallvec::SmallVec;

/// The visible value of a part.
pub(crate) type Value<'a> = Cow<'a, [u8]>;

/// The identity of a value or a chain, which outlasts the dots of its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Value(Stamp),
    Chain(Dot),
}

/// A value or chain that isn't deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LiveSource {
    pub(crate) source: Source,
    pub(crate) ttl: Ttl,
    /// Whether this source contributes to the visible value.
    pub(crate) contributes: bool,
}

impl Source {
    pub(crate) fn of(element: &Element) -> Option<Self> {
        match element.decode().content {
            Content::Register(register) => Some(Self::Value(register.stamp)),
            Content::Counter(counter) => Some(Self::Chain(counter.chain)),
            Content::Member | Content::Expiry(_) => None,
        }
    }
}

/// A chain, combined from all elements that refer to it.
#[derive(Clone, Copy, Debug)]
struct Chain {
    counter: Counter,
    ttl: Ttl,
    /// Whether one of the elements is only a baseline.
    has_baseline: bool,
}

type Chains = SmallVec<Chain, 3>;

impl Chain {
    /// Whether the chain contributes to the visible value, given the stamp of the winning register, if any.
    fn contributes(&self, base: Option<Stamp>) -> bool {
        self.counter.is_live() && (base.is_none() || self.counter.base == base)
    }

    /// The net contribution: total minus baseline.
    fn amount(&self) -> I256 {
        self.counter.total.minus(self.counter.baseline)
    }
}

fn chains(elements: &[Element]) -> Chains {
    let mut chains = Chains::new();
    for element in elements.iter().filter(|element| element.is_counter()) {
        let Payload { ttl, content: Content::Counter(counter) } = element.decode() else { continue };
        let has_baseline = !counter.is_live();
        let Some(chain) = chains.iter_mut().find(|chain| chain.counter.chain == counter.chain) else {
            chains.push(Chain { counter, ttl, has_baseline });
            continue;
        };
        let known = &mut chain.counter;
        if counter.sequence > known.sequence {
            (known.sequence, known.total) = (counter.sequence, counter.total);
        }
        if counter.baseline_sequence > known.baseline_sequence {
            (known.baseline_sequence, known.baseline) = (counter.baseline_sequence, counter.baseline);
        }
        chain.ttl = chain.ttl.max(ttl);
        chain.has_baseline |= has_baseline;
    }
    chains
}

/// Whether the part has data that a deletion would remove. Baselines and TTLs don't count: a baseline stays
/// until its owner folds it, and a TTL until it is collected.
pub(crate) fn has_data(elements: &[Element]) -> bool {
    elements.iter().any(Element::is_data)
}

/// Whether the part has no visible value.
pub(crate) fn is_empty(elements: &[Element]) -> bool {
    if !elements.iter().any(Element::has_baseline) {
        return elements.iter().all(Element::is_expiry);
    }
    elements.iter().all(|element| element.is_counter() || element.is_expiry())
        && !chains(elements).iter().any(|chain| chain.counter.is_live())
}

/// The newest register, with the longest TTL that it was given.
pub(crate) fn newest(elements: &[Element]) -> Option<(Register<'_>, Ttl)> {
    let mut newest: Option<(Register<'_>, Ttl)> = None;
    for element in elements {
        let Some(register) = element.register() else { continue };
        let ttl = element.ttl();
        newest = match newest {
            Some((known, _)) if known.stamp > register.stamp => continue,
            // One value under two dots: two replicas changed its TTL concurrently.
            Some((known, before)) if known.stamp == register.stamp => Some((known, before.max(ttl))),
            _ => Some((register, ttl)),
        };
    }
    newest
}

/// The values and chains that aren't deleted.
pub(crate) fn sources(elements: &[Element]) -> SmallVec<LiveSource, 2> {
    let base = newest(elements).map(|(register, _)| register.stamp);
    let values = elements.iter().filter_map(|element| {
        let stamp = element.register()?.stamp;
        Some(LiveSource {
            source: Source::Value(stamp),
            ttl: element.ttl(),
            contributes: Some(stamp) == base,
        })
    });
    let chains =
        chains(elements).into_iter().filter(|chain| chain.counter.is_live()).map(|chain| LiveSource {
            source: Source::Chain(chain.counter.chain),
            ttl: chain.ttl,
            contributes: chain.contributes(base),
        });
    values.chain(chains).collect()
}

/// The number of concurrent values (siblings).
pub(crate) fn sibling_count(elements: &[Element]) -> usize {
    let mut stamps: SmallVec<Stamp, 2> = SmallVec::new();
    for register in elements.iter().filter_map(Element::register) {
        if !stamps.contains(&register.stamp) {
            stamps.push(register.stamp);
        }
    }
    stamps.len()
}

/// The TTL of the visible value: the longest among the elements that contribute to it. Losing siblings and
/// deleted chains are ignored.
pub(crate) fn effective_ttl(elements: &[Element]) -> Ttl {
    if !elements.iter().any(Element::has_ttl) {
        return Ttl::default();
    }
    if let [one] = elements
        && !one.is_expiry()
    {
        return one.ttl();
    }
    let newest = newest(elements);
    let base = newest.map(|(register, _)| register.stamp);
    let chains = chains(elements);
    let counting = chains.iter().filter(|chain| chain.contributes(base)).map(|chain| chain.ttl);
    counting.fold(newest.map_or(Ttl::default(), |(_, ttl)| ttl), Ttl::max)
}

/// The generations of the elements that aren't deleted, each with the latest key deadline that they carry.
pub(crate) fn carried_deadlines(elements: &[Element]) -> SmallVec<(Generation, Deadline), 2> {
    let carried = |element: &Element| {
        let Ttl { key, label, .. } = element.ttl();
        (label.map_or(Generation::UNLABELLED, |label| label.generation), key)
    };
    match elements {
        [] => return SmallVec::new(),
        [one] if !one.is_counter() && !one.is_expiry() => return core::iter::once(carried(one)).collect(),
        _ => {}
    }
    let chains = if elements.iter().any(Element::has_baseline) { chains(elements) } else { Chains::new() };
    let is_dead = |element: &Element| match element.decode().content {
        Content::Counter(counter) => {
            chains.iter().any(|chain| chain.counter.chain == counter.chain && !chain.counter.is_live())
        }
        _ => false,
    };
    let mut all: SmallVec<(Generation, Deadline), 2> = SmallVec::new();
    for element in elements.iter().filter(|it| it.is_data() && (chains.is_empty() || !is_dead(it))) {
        let (generation, key) = carried(element);
        match all.iter_mut().find(|(known, _)| *known == generation) {
            Some((_, latest)) => *latest = key.max(*latest),
            None => all.push((generation, key)),
        }
    }
    all
}

/// The visible value, if any.
pub(crate) fn value<'a>(elements: &'a [Element], unit: Unit, hll_merge: HllMerge) -> Option<Value<'a>> {
    if let [one] = elements
        && let Some(register) = one.register()
    {
        return Some(Cow::Borrowed(register.value));
    }
    let chains = chains(elements);
    let newest = newest(elements);
    let counting =
        chains.iter().filter(|chain| chain.contributes(newest.map(|(register, _)| register.stamp)));
    let added = counting.map(Chain::amount).reduce(I256::plus);
    let Some((register, _)) = newest else {
        return added.map(|sum| Cow::Owned(unit.write(sum)));
    };
    Some(match added.and_then(|added| Some(unit.read(register.value)?.plus(added))) {
        Some(sum) => Cow::Owned(unit.write(sum)),
        None => merge_hlls(elements, register, hll_merge),
    })
}

/// The newest value or, if it is a HyperLogLog, its union with all siblings that are HyperLogLogs too.
fn merge_hlls<'a>(elements: &'a [Element], newest: Register<'a>, hll_merge: HllMerge) -> Cow<'a, [u8]> {
    let mut others: SmallVec<Register<'a>, 2> = SmallVec::new();
    for register in elements.iter().filter_map(Element::register) {
        if register.stamp != newest.stamp && !others.iter().any(|other| other.stamp == register.stamp) {
            others.push(register);
        }
    }
    others.sort_by_key(|register| register.stamp);
    others.iter().fold(Cow::Borrowed(newest.value), |sum, other| match hll_merge(&sum, other.value) {
        Some(union) => Cow::Owned(union),
        None => sum,
    })
}

/// A local change to one part: the dots to remove, and the payloads to add under new dots.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Edit<'a> {
    pub(crate) removed: SmallVec<Dot, 2>,
    pub(crate) new: SmallVec<Payload<'a>, 1>,
}

/// The edit that deletes a part's data. The chains of origins for which `is_own` is false leave a baseline
/// until their owner folds it.
#[inline]
pub(crate) fn removal<'a>(elements: &[Element], is_own: impl Fn(Origin) -> bool) -> Edit<'a> {
    let mut edit = Edit::default();
    if !elements.iter().any(Element::is_counter) {
        edit.removed
            .extend(elements.iter().filter(|element| !element.is_expiry()).map(|element| element.dot));
        return edit;
    }
    // A chain that is already deleted keeps its baseline, which the deleting replica has published, until it
    // is folded. Its other elements are removed: they come from a concurrent TTL change, and would become
    // visible again without the baseline.
    let chains = chains(elements);
    let should_remove = |chain: &Chain| chain.counter.is_live() || is_own(chain.counter.chain.origin);
    let is_removed = |element: &&Element| match element.decode().content {
        Content::Counter(counter) => {
            counter.is_live()
                || chains.iter().any(|chain| chain.counter.chain == counter.chain && should_remove(chain))
        }
        Content::Expiry(_) => false,
        Content::Member | Content::Register(_) => true,
    };
    edit.removed.extend(elements.iter().filter(is_removed).map(|element| element.dot));
    edit.new.extend(baselines(&chains, &is_own, should_remove));
    edit
}

/// The baselines that must remain for other origins' chains if all elements are removed.
pub(crate) fn surviving_baselines<'a>(
    elements: &[Element],
    is_own: impl Fn(Origin) -> bool,
) -> SmallVec<Payload<'a>, 1> {
    baselines(&chains(elements), is_own, |_| true)
}

fn baselines<'a>(
    chains: &[Chain],
    is_own: impl Fn(Origin) -> bool,
    wanted: impl Fn(&Chain) -> bool,
) -> SmallVec<Payload<'a>, 1> {
    let others = chains.iter().filter(|chain| !is_own(chain.counter.chain.origin) && wanted(chain));
    let baseline = |Chain { counter, .. }: &Chain| {
        let (baseline_sequence, baseline) = if counter.is_live() {
            (counter.sequence, counter.total)
        } else {
            (counter.baseline_sequence, counter.baseline)
        };
        // A baseline doesn't need the deleted chain's total.
        let content = Content::Counter(Counter {
            sequence: 0,
            total: I256::ZERO,
            baseline_sequence,
            baseline,
            ..*counter
        });
        Payload { ttl: Ttl::default(), content }
    };
    others.map(baseline).collect()
}

/// The increment that makes the visible value `sum`, and the formatted result. `dot` is the dot that the new
/// element will get. `None` if the numbers can't be represented exactly.
pub(crate) fn increment<'a>(
    elements: &[Element],
    unit: Unit,
    dot: Dot,
    sum: &[u8],
    ttl: Ttl,
) -> Option<(Edit<'a>, Vec<u8>)> {
    let chains = chains(elements);
    let base = newest(elements).map(|(register, _)| register);
    let stamp = base.map(|register| register.stamp);
    let mut before = base.map_or(Some(I256::ZERO), |register| unit.read(register.value))?;
    for chain in chains.iter().filter(|chain| chain.contributes(stamp)) {
        before = before.plus(chain.amount());
    }
    let sum = unit.read(sum)?;
    let amount = sum.minus(before);
    let is_own = |chain: &&Chain| chain.counter.chain.origin == dot.origin && chain.counter.base == stamp;
    let own = chains.iter().find(|chain| is_own(chain) && chain.counter.is_live());
    let mut edit = Edit::default();
    let counter = match own {
        Some(Chain { counter, .. }) => {
            edit.removed.extend(dots_of_chain(elements, counter.chain));
            Counter { sequence: dot.sequence, total: counter.total.plus(amount), ..*counter }
        }
        None => {
            Counter { chain: dot, base: stamp, sequence: dot.sequence, total: amount, ..Counter::default() }
        }
    };
    edit.new.push(Payload { ttl, content: Content::Counter(counter) });
    Some((edit, unit.write(sum)))
}

fn dots_of_chain(elements: &[Element], chain: Dot) -> impl Iterator<Item = Dot> {
    let is_of_chain = move |element: &&Element| match element.decode().content {
        Content::Counter(counter) => counter.chain == chain,
        _ => false,
    };
    elements.iter().filter(is_of_chain).map(|element| element.dot)
}

/// Folds baselines that other replicas left on chains of this replica. `None` if there are none.
pub(crate) fn baseline_fold<'a>(elements: &[Element], is_own: impl Fn(Origin) -> bool) -> Option<Edit<'a>> {
    let is_own_baseline = |element: &Element| match element.decode().content {
        Content::Counter(counter) => !counter.is_live() && is_own(counter.chain.origin),
        _ => false,
    };
    if !elements.iter().filter(|element| element.has_baseline()).any(is_own_baseline) {
        return None;
    }
    let mut edit = Edit::default();
    let chains = chains(elements);
    let owned = chains.iter().filter(|chain| chain.has_baseline && is_own(chain.counter.chain.origin));
    for Chain { counter, ttl, .. } in owned {
        edit.removed.extend(dots_of_chain(elements, counter.chain));
        if counter.is_live() {
            edit.new.push(Payload { ttl: *ttl, content: Content::Counter(*counter) });
        }
    }
    Some(edit)
}

/// Rewrites the data with a new TTL.
pub(crate) fn ttl_change<'a>(elements: &'a [Element], change: impl Fn(Ttl) -> Ttl) -> Edit<'a> {
    let mut edit = Edit::default();
    for element in elements {
        let Payload { ttl, content } = element.decode();
        if !element.is_data() {
            continue;
        }
        edit.removed.push(element.dot);
        // Concurrent TTL changes create equal payloads. Without deduplication their number would double each
        // time.
        let payload = Payload { ttl: change(ttl), content };
        if !edit.new.contains(&payload) {
            edit.new.push(payload);
        }
    }
    edit
}
