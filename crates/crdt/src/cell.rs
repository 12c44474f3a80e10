//! What the elements of a string, a field or a score come to: pure functions of them.
//!
//! - Values that were written at the same time stay beside each other; the newest is read. To drop the other would be no lattice: copies
//!   that meet a deletion of the newest before or after it would differ for ever.
//! - What is added counts on the value that its writer read; where no value is left, what was added since counts alone.
//! - Additions of one origin are a *chain*: only its newest sum is kept. Who deletes a chain of somebody else leaves a *floor*, the sum that
//!   was deleted, so that additions which it hadn't seen still count, and only those. The chain's origin takes the floor in, and it is gone.

use crate::Sketches;
use crate::amount::Unit;
use crate::element::{Counted, Element, Life, Said, Stamp, Until, What, Written};
use crate::wide::Wide;
use alloc::borrow::Cow;
use alloc::vec::Vec;
use base::{Dot, Origin};
use smallvec::SmallVec;

/// What is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value<'a> {
    pub(crate) bytes: Cow<'a, [u8]>,
    pub(crate) life: Life,
}

/// A chain, put together from all elements that speak of it.
#[derive(Clone, Copy, Debug)]
struct Chain {
    counted: Counted,
    life: Life,
    /// Whether one of the elements is a floor alone.
    has_floor: bool,
}

type Chains = SmallVec<[Chain; 3]>;

impl Chain {
    /// Whether it adds to what is read, where that is the value `on`, or where there is none.
    fn counts(&self, on: Option<Stamp>) -> bool {
        self.counted.is_live() && (on.is_none() || self.counted.on == on)
    }

    /// What it adds.
    fn amount(&self) -> Wide {
        self.counted.total.minus(self.counted.floor)
    }
}

fn chains(elements: &[Element]) -> Chains {
    let mut chains = Chains::new();
    for element in elements.iter().filter(|element| element.is_counted()) {
        let Said { life, what: What::Counted(counted) } = element.said() else { continue };
        let has_floor = !counted.is_live();
        let Some(chain) = chains.iter_mut().find(|chain| chain.counted.chain == counted.chain) else {
            chains.push(Chain { counted, life, has_floor });
            continue;
        };
        let known = &mut chain.counted;
        if counted.at > known.at {
            (known.at, known.total) = (counted.at, counted.total);
        }
        if counted.floor_at > known.floor_at {
            (known.floor_at, known.floor) = (counted.floor_at, counted.floor);
        }
        chain.life = chain.life.max(life);
        chain.has_floor |= has_floor;
    }
    chains
}

/// Whether there is nothing to delete: floors alone stay until they are folded in.
pub(crate) fn is_remains(elements: &[Element]) -> bool {
    elements.iter().all(Element::is_floor)
}

/// Whether nothing is left to be read.
pub(crate) fn is_empty(elements: &[Element]) -> bool {
    if !elements.iter().any(Element::has_floor) {
        return elements.is_empty();
    }
    elements.iter().all(Element::is_counted) && !chains(elements).iter().any(|chain| chain.counted.is_live())
}

/// The newest value, with the longest life that it was given.
fn newest(elements: &[Element]) -> Option<(Written<'_>, Life)> {
    let mut newest: Option<(Written<'_>, Life)> = None;
    for element in elements {
        let Some(written) = element.written() else { continue };
        let life = element.life();
        newest = match newest {
            Some((known, _)) if known.stamp > written.stamp => continue,
            // The same value with two dots: its life was set on two sides at once.
            Some((known, before)) if known.stamp == written.stamp => Some((known, before.max(life))),
            _ => Some((written, life)),
        };
    }
    newest
}

/// How many values stand beside each other.
pub(crate) fn values(elements: &[Element]) -> usize {
    let mut stamps: SmallVec<[Stamp; 2]> = SmallVec::new();
    for written in elements.iter().filter_map(Element::written) {
        if !stamps.contains(&written.stamp) {
            stamps.push(written.stamp);
        }
    }
    stamps.len()
}

/// How long what is read is to live: the longest that was said of it. What stands beside it unread, older or deleted, has no say.
pub(crate) fn life(elements: &[Element]) -> Life {
    if !elements.iter().any(Element::has_life) {
        return Life::default();
    }
    if let [one] = elements {
        return one.life();
    }
    let newest = newest(elements);
    let on = newest.map(|(written, _)| written.stamp);
    let chains = chains(elements);
    let counting = chains.iter().filter(|chain| chain.counts(on)).map(|chain| chain.life);
    counting.fold(newest.map_or(Life::default(), |(_, life)| life), Life::max)
}

/// Until when a part keeps its key alive: the longest that was said of what isn't deleted.
pub(crate) fn until(elements: &[Element]) -> Until {
    if elements.len() == 1 || !elements.iter().any(Element::has_floor) {
        return elements.iter().map(|element| element.life().key).max().unwrap_or_default();
    }
    let chains = chains(elements);
    let is_dead = |element: &&Element| match element.said().what {
        What::Counted(counted) => {
            chains.iter().any(|chain| chain.counted.chain == counted.chain && !chain.counted.is_live())
        }
        _ => false,
    };
    let living = elements.iter().filter(|element| !is_dead(element));
    living.map(|element| element.life().key).max().unwrap_or_default()
}

/// What is read, if there is anything.
pub(crate) fn value<'a>(elements: &'a [Element], unit: Unit, sketches: Sketches) -> Option<Value<'a>> {
    if let [one] = elements
        && let Some(written) = one.written()
    {
        return Some(Value { bytes: Cow::Borrowed(written.value), life: one.life() });
    }
    let chains = chains(elements);
    let newest = newest(elements);
    let life = life(elements);
    let counting = chains.iter().filter(|chain| chain.counts(newest.map(|(written, _)| written.stamp)));
    let added = counting.map(Chain::amount).reduce(Wide::plus);
    let Some((written, _)) = newest else {
        return added.map(|sum| Value { bytes: Cow::Owned(unit.write(sum)), life });
    };
    let bytes = match added.and_then(|added| Some(unit.read(written.value)?.plus(added))) {
        Some(sum) => Cow::Owned(unit.write(sum)),
        None => merged(elements, written, sketches),
    };
    Some(Value { bytes, life })
}

/// The newest value, or, if it is a sketch, the union of all that are.
fn merged<'a>(elements: &'a [Element], newest: Written<'a>, sketches: Sketches) -> Cow<'a, [u8]> {
    let mut others: SmallVec<[Written<'a>; 2]> = SmallVec::new();
    for written in elements.iter().filter_map(Element::written) {
        if written.stamp != newest.stamp && !others.iter().any(|other| other.stamp == written.stamp) {
            others.push(written);
        }
    }
    others.sort_by_key(|written| written.stamp);
    others.iter().fold(Cow::Borrowed(newest.value), |sum, other| match sketches(&sum, other.value) {
        Some(union) => Cow::Owned(union),
        None => sum,
    })
}

/// A change of one part: which elements go and what comes, as elements of whoever changes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Edit<'a> {
    pub(crate) gone: SmallVec<[Dot; 2]>,
    pub(crate) new: SmallVec<[Said<'a>; 1]>,
}

/// Everything that is there goes. Of what others have counted, and not the starts that are its own, a floor stays, until they have heard of it.
#[inline]
pub(crate) fn removal<'a>(elements: &[Element], is_own: impl Fn(Origin) -> bool) -> Edit<'a> {
    let mut edit = Edit::default();
    if !elements.iter().any(Element::is_counted) {
        elements.iter().for_each(|element| edit.gone.push(element.dot));
        return edit;
    }
    // What is deleted of a chain already is told by who deleted it, and its floor stays until it is folded in. Whatever else still speaks of
    // the chain goes: somebody has given it another life meanwhile, and without the floor it would be read again.
    let chains = chains(elements);
    let goes = |chain: &Chain| chain.counted.is_live() || is_own(chain.counted.chain.origin);
    let is_gone = |element: &&Element| match element.said().what {
        What::Counted(counted) => {
            counted.is_live()
                || chains.iter().any(|chain| chain.counted.chain == counted.chain && goes(chain))
        }
        _ => true,
    };
    edit.gone.extend(elements.iter().filter(is_gone).map(|element| element.dot));
    edit.new.extend(floors(&chains, &is_own, goes));
    edit
}

/// What must stay of what others have counted, if everything goes.
pub(crate) fn remains<'a>(elements: &[Element], is_own: impl Fn(Origin) -> bool) -> SmallVec<[Said<'a>; 1]> {
    floors(&chains(elements), is_own, |_| true)
}

fn floors<'a>(
    chains: &[Chain],
    is_own: impl Fn(Origin) -> bool,
    wanted: impl Fn(&Chain) -> bool,
) -> SmallVec<[Said<'a>; 1]> {
    let others = chains.iter().filter(|chain| !is_own(chain.counted.chain.origin) && wanted(chain));
    let floor = |Chain { counted, .. }: &Chain| {
        let (floor_at, floor) =
            if counted.is_live() { (counted.at, counted.total) } else { (counted.floor_at, counted.floor) };
        // The sum of what is deleted is of no interest beside the floor.
        let what = What::Counted(Counted { at: 0, total: Wide::ZERO, floor_at, floor, ..*counted });
        Said { life: Life::default(), what }
    };
    others.map(floor).collect()
}

/// An addition, after which `sum` is read; `dot` will be its element's. Nothing if it can't be counted.
pub(crate) fn addition<'a>(
    elements: &[Element],
    unit: Unit,
    dot: Dot,
    sum: &[u8],
    life: Life,
) -> Option<(Edit<'a>, Vec<u8>)> {
    let chains = chains(elements);
    let on = newest(elements).map(|(written, _)| written);
    let stamp = on.map(|written| written.stamp);
    let mut before = on.map_or(Some(Wide::ZERO), |written| unit.read(written.value))?;
    for chain in chains.iter().filter(|chain| chain.counts(stamp)) {
        before = before.plus(chain.amount());
    }
    let sum = unit.read(sum)?;
    let amount = sum.minus(before);
    let is_own = |chain: &&Chain| chain.counted.chain.origin == dot.origin && chain.counted.on == stamp;
    let own = chains.iter().find(|chain| is_own(chain) && chain.counted.is_live());
    let mut edit = Edit::default();
    let counted = match own {
        Some(Chain { counted, .. }) => {
            let of_chain = |element: &&Element| match element.said().what {
                What::Counted(other) => other.chain == counted.chain,
                _ => false,
            };
            edit.gone.extend(elements.iter().filter(of_chain).map(|element| element.dot));
            Counted { at: dot.sequence, total: counted.total.plus(amount), ..*counted }
        }
        None => Counted { chain: dot, on: stamp, at: dot.sequence, total: amount, ..Counted::default() },
    };
    edit.new.push(Said { life, what: What::Counted(counted) });
    Some((edit, unit.write(sum)))
}

/// What has to be done about floors that others have left of its own chains: they are taken in.
pub(crate) fn folding<'a>(elements: &[Element], is_own: impl Fn(Origin) -> bool) -> Option<Edit<'a>> {
    let is_own_floor = |element: &Element| match element.said().what {
        What::Counted(counted) => !counted.is_live() && is_own(counted.chain.origin),
        _ => false,
    };
    if !elements.iter().filter(|element| element.has_floor()).any(is_own_floor) {
        return None;
    }
    let mut edit = Edit::default();
    let chains = chains(elements);
    let mine = chains.iter().filter(|chain| chain.has_floor && is_own(chain.counted.chain.origin));
    for Chain { counted, life, .. } in mine {
        let of_chain = |element: &&Element| match element.said().what {
            What::Counted(other) => other.chain == counted.chain,
            _ => false,
        };
        edit.gone.extend(elements.iter().filter(of_chain).map(|element| element.dot));
        if counted.is_live() {
            edit.new.push(Said { life: *life, what: What::Counted(*counted) });
        }
    }
    Some(edit)
}

/// Everything that isn't a floor says the same again, but for its life.
pub(crate) fn renewal<'a>(elements: &'a [Element], change: impl Fn(Life) -> Life) -> Edit<'a> {
    let mut edit = Edit::default();
    for element in elements {
        let Said { life, what } = element.said();
        if element.is_floor() {
            continue;
        }
        edit.gone.push(element.dot);
        // Who gives it a life at the same time makes another element that says the same: together they would be twice as many each time.
        let said = Said { life: change(life), what };
        if !edit.new.contains(&said) {
            edit.new.push(said);
        }
    }
    edit
}
