//! Evaluates a path, one segment after the other.
//!
//! A short path can have exponentially many matches, as `$..*..*..*` has. So all work is charged to a budget
//! of steps, which grows with the document (`json-path-steps-max`).

use super::{Alphabet, BadPath, Condition, Match, Pattern, Segment, Selector, Term};
use crate::are_equal;
use base::database::documents::{Content, NODE_BYTES, Node, Number};
use base::meter::Meter;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The budget for an empty document.
pub(super) const STEPS_MIN: u64 = 1 << 24;
/// The further budget for each byte of a document's size.
const STEPS_PER_BYTE: u64 = 2;
/// The cost of keeping a match, without its ranks.
const MATCH_STEPS: usize = 8;
/// The cost of compiling a pattern from the document, without its length.
const COMPILE_STEPS: usize = 64;

pub(super) fn select<'a>(
    segments: &[Segment],
    root: &'a dyn Node,
    alphabet: Alphabet,
    meter: Meter<'_>,
) -> Result<Vec<Match<'a>>, BadPath> {
    let steps_left = STEPS_MIN + STEPS_PER_BYTE * root.size();
    Search { root, alphabet, patterns: BTreeMap::new(), steps_left, meter }.follow(segments, root)
}

struct Search<'a, 'm> {
    root: &'a dyn Node,
    alphabet: Alphabet,
    /// The patterns from the document that have been compiled, by their texts.
    patterns: BTreeMap<Vec<u8>, Option<Rc<Pattern>>>,
    steps_left: u64,
    meter: Meter<'m>,
}

impl<'a> Search<'a, '_> {
    fn follow(&mut self, segments: &[Segment], node: &'a dyn Node) -> Result<Vec<Match<'a>>, BadPath> {
        let mut matches = vec![Match { at: Vec::new(), node }];
        for segment in segments {
            for Match { mut at, node } in std::mem::take(&mut matches) {
                self.apply(segment, &mut at, node, &mut matches)?;
            }
            if matches.is_empty() {
                break;
            }
        }
        Ok(matches)
    }

    /// Adds the matches of one segment at `node`, and then those at its descendants.
    fn apply(
        &mut self,
        segment: &Segment,
        at: &mut Vec<usize>,
        node: &'a dyn Node,
        matches: &mut Vec<Match<'a>>,
    ) -> Result<(), BadPath> {
        self.charge(1)?;
        if node.count() == 0 {
            return Ok(());
        }
        for (rank, node) in self.selected(&segment.selector, node)? {
            self.charge(MATCH_STEPS + at.len())?;
            self.meter.charge_copy(size_of_val(&at[..]) + size_of::<usize>()).map_err(BadPath::Overdraft)?;
            matches.push(Match { at: [at, &[rank][..]].concat(), node });
        }
        if segment.descends {
            for (rank, (_, child)) in node.children().enumerate() {
                at.push(rank);
                self.apply(segment, at, child, matches)?;
                at.pop();
            }
        }
        Ok(())
    }

    /// The children that a selector picks, with their ranks.
    fn selected(
        &mut self,
        selector: &Selector,
        node: &'a dyn Node,
    ) -> Result<Vec<(usize, &'a dyn Node)>, BadPath> {
        let count = if matches!(node.content(), Content::Array) { node.count() } else { 0 };
        // As in Redis, an index before the start means the first element.
        let rank_of = |index: i64| {
            (if index < 0 { index + count as i64 } else { index }).clamp(0, count as i64) as usize
        };
        let element = |rank| Some((rank, node.child(rank).filter(|_| rank < count)?));
        let children = || node.children().map(|(_, child)| child).enumerate();
        let meter = self.meter;
        let charge = |count: usize| meter.charge_elements(count).map_err(BadPath::Overdraft);
        Ok(match selector {
            Selector::Names(names) => {
                self.charge(names.len())?;
                names.iter().filter_map(|name| node.member(name)).collect()
            }
            Selector::Indexes(indexes) => {
                self.charge(indexes.len())?;
                indexes.iter().filter_map(|index| element(rank_of(*index))).collect()
            }
            Selector::Slice { start, end, step } => {
                let ranks = (rank_of(*start)..rank_of(*end)).step_by(*step);
                charge(ranks.len())?;
                ranks.filter_map(element).collect()
            }
            Selector::All => {
                charge(node.count())?;
                children().collect()
            }
            Selector::Filter(condition) => {
                let mut kept = Vec::new();
                for (rank, child) in children() {
                    if meter.within(|| self.holds(condition, child))? {
                        charge(1)?;
                        kept.push((rank, child));
                    }
                }
                kept
            }
        })
    }

    fn holds(&mut self, condition: &Condition, node: &'a dyn Node) -> Result<bool, BadPath> {
        match condition {
            Condition::Any(conditions) => any(conditions, |condition| self.holds(condition, node)),
            Condition::All(conditions) => {
                Ok(!any(conditions, |condition| Ok(!self.holds(condition, node)?))?)
            }
            Condition::Exists(term) => Ok(!self.values(term, node)?.is_empty()),
            Condition::Equal(left, right) => self.any_pair((left, right), node, Self::are_equal),
            Condition::Unequal(left, right) => Ok(!self.any_pair((left, right), node, Self::are_equal)?),
            Condition::Ordered(left, is_wanted, right) => {
                self.any_pair((left, right), node, |search, one, other| {
                    search.charge_comparison(one, other)?;
                    Ok(compare(one.content(), other.content()).is_some_and(is_wanted))
                })
            }
            Condition::Matches(term, pattern) => {
                any(self.values(term, node)?, |text| self.is_match(text, pattern))
            }
            Condition::MatchesTerm(left, right) => {
                self.any_pair((left, right), node, |search, text, pattern| {
                    let Content::String(pattern) = pattern.content() else {
                        return search.charge(1).map(|()| false);
                    };
                    search.compile(pattern)?.map_or(Ok(false), |pattern| search.is_match(text, &pattern))
                })
            }
        }
    }

    fn values<'t>(&mut self, term: &'t Term, node: &'a dyn Node) -> Result<Vec<&'t dyn Node>, BadPath>
    where
        'a: 't,
    {
        self.charge(1)?;
        let matches = match term {
            Term::Literal(value) => return Ok(vec![value]),
            Term::Relative(segments) => self.follow(segments, node)?,
            Term::Absolute(segments) => self.follow(segments, self.root)?,
        };
        Ok(matches.into_iter().map(|found| found.node).collect())
    }

    /// Whether a relation holds between any value of the left term and any of the right.
    fn any_pair(
        &mut self,
        (left, right): (&Term, &Term),
        node: &'a dyn Node,
        relation: impl Fn(&mut Self, &dyn Node, &dyn Node) -> Result<bool, BadPath>,
    ) -> Result<bool, BadPath> {
        let (left, right) = (self.values(left, node)?, self.values(right, node)?);
        any(left, |one| any(&right, |other| relation(self, one, *other)))
    }

    fn are_equal(&mut self, one: &dyn Node, other: &dyn Node) -> Result<bool, BadPath> {
        self.charge_comparison(one, other)?;
        Ok(are_equal(one, other, |one, other| compare_numbers(one, other) == Some(Ordering::Equal)))
    }

    /// Compiles a pattern from the document. As in Redis, an invalid pattern matches nothing.
    fn compile(&mut self, text: &[u8]) -> Result<Option<Rc<Pattern>>, BadPath> {
        self.charge(COMPILE_STEPS + text.len())?;
        if let Some(known) = self.patterns.get(text) {
            return Ok(known.clone());
        }
        let pattern = Pattern::compile(text, self.alphabet, |steps| self.charge(steps))?.map(Rc::new);
        // Only Unicode patterns are charged for their memory, so only they are cached within the budget.
        if self.alphabet == Alphabet::Unicode {
            self.patterns.insert(text.to_vec(), pattern.clone());
        }
        Ok(pattern)
    }

    fn is_match(&mut self, text: &dyn Node, pattern: &Pattern) -> Result<bool, BadPath> {
        let Content::String(text) = text.content() else { return Ok(false) };
        self.charge(text.len().saturating_mul(pattern.steps_per_byte()))?;
        Ok(pattern.is_match(&String::from_utf8_lossy(text)))
    }

    fn charge_comparison(&mut self, one: &dyn Node, other: &dyn Node) -> Result<(), BadPath> {
        let bytes = match (one.content(), other.content()) {
            (Content::String(one), Content::String(other)) => one.len().min(other.len()) as u64,
            _ if one.count() > 0 && other.count() > 0 => one.size().min(other.size()),
            _ => 0,
        };
        self.charge(1 + (bytes / NODE_BYTES) as usize)
    }

    fn charge(&mut self, steps: usize) -> Result<(), BadPath> {
        self.steps_left = self.steps_left.checked_sub(steps as u64).ok_or(BadPath::TooCostly)?;
        Ok(())
    }
}

/// `Iterator::any` with a test that may fail.
fn any<T>(
    items: impl IntoIterator<Item = T>,
    test: impl FnMut(T) -> Result<bool, BadPath>,
) -> Result<bool, BadPath> {
    items.into_iter().map(test).find(|result| *result != Ok(false)).unwrap_or(Ok(false))
}

/// The order of two scalars of the same type.
fn compare(one: Content<'_>, other: Content<'_>) -> Option<Ordering> {
    match (one, other) {
        (Content::Null, Content::Null) => Some(Ordering::Equal),
        (Content::Bool(one), Content::Bool(other)) => Some(one.cmp(&other)),
        (Content::Number(one), Content::Number(other)) => compare_numbers(one, other),
        (Content::String(one), Content::String(other)) => Some(one.cmp(other)),
        _ => None,
    }
}

fn compare_numbers(one: Number, other: Number) -> Option<Ordering> {
    match (one, other) {
        (Number::Integer(one), Number::Integer(other)) => Some(one.cmp(&other)),
        (Number::Large(one), Number::Large(other)) => Some(one.cmp(&other)),
        _ => one.to_f64().partial_cmp(&other.to_f64()),
    }
}
