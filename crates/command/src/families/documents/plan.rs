//! Plans and applies the edits of a write to a document. The write first plans all its edits on the unchanged
//! document, so that a failure has no effect, and only then applies them.

use super::{existing, no_path_or};
use crate::error::Error;
use crate::execute::Context;
use base::database::EventClass;
use base::database::documents::{Change, DEPTH_MAX, DOCUMENT_BYTES_MAX, Edit, NODE_BYTES, Node, text_size};
use base::meter::Meter;
use json::BadJson;
use json::path::{Match, Path};
use resp::Writer;
use std::collections::BTreeMap;

/// The edits of one command in one document.
pub(super) struct Plan<'m> {
    /// An upper bound on the document's size after the edits.
    size: u64,
    edits: Vec<Edit>,
    meter: Meter<'m>,
}

impl<'m> Plan<'m> {
    pub(super) fn new(root: &dyn Node, meter: Meter<'m>) -> Self {
        Self { size: root.size(), edits: Vec::new(), meter }
    }

    /// Adds a change of `target`, if the document stays within its limits. The caller may replace a value
    /// only once, and must then change nothing inside that value.
    pub(super) fn push(&mut self, target: &Match<'_>, change: Change) -> Result<(), Error> {
        let (added, removed) = match &change {
            Change::Put(value) => (value.size(), target.node.size()),
            Change::Insert(_, values) => (values.iter().map(Node::size).sum(), 0),
            Change::Add(name, value) => (text_size(name) + value.size(), 0),
            Change::Append(text) => (text_size(text), NODE_BYTES),
            Change::Remove(_) => (0, 0),
        };
        self.size = self.size + added - removed;
        let edit = Edit { at: target.at.clone(), change };
        if self.size > DOCUMENT_BYTES_MAX {
            return Err(BadJson::TooLarge.into());
        }
        if edit.depth() > DEPTH_MAX {
            return Err(BadJson::TooDeep.into());
        }
        if added > removed {
            self.meter.check_indivisible(self.size as usize)?;
        }
        self.meter.charge_copy(added as usize + size_of_val(&edit.at[..]))?;
        self.meter.charge_growth(added.saturating_sub(removed) as usize)?;
        self.edits.push(edit);
        Ok(())
    }

    /// The edits, ordered so that no edit moves the target of a later edit.
    pub(super) fn finish(self) -> Vec<Edit> {
        in_safe_order(self.edits)
    }
}

/// Sorts descendants before their ancestors, and the removals from one parent from the back.
pub(super) fn in_safe_order(mut edits: Vec<Edit>) -> Vec<Edit> {
    let rank = |edit: &Edit| if let Change::Remove(ranks) = &edit.change { ranks.start } else { usize::MAX };
    edits.sort_by(|one, other| (&other.at, rank(other)).cmp(&(&one.at, rank(one))));
    edits
}

/// The distinct matches that aren't inside another match.
pub(super) fn outermost(mut matches: Vec<Match<'_>>) -> Vec<Match<'_>> {
    matches.sort_by(|one, other| one.at.cmp(&other.at));
    matches.dedup_by(|later, kept| later.at.starts_with(&kept.at));
    matches
}

/// Applies planned edits, and emits the keyspace event if there is any edit.
pub(super) fn apply(
    c: &mut Context<'_>,
    key: &[u8],
    edits: &[Edit],
    event: &'static str,
) -> Result<(), Error> {
    for edit in edits {
        let fits = c.db.document_edit(key, edit)?;
        base::invariant!("a planned edit fits its document", fits);
    }
    if !edits.is_empty() {
        c.db.notify(EventClass::Module, event, key);
    }
    Ok(())
}

/// The changes and the result for one match; `None` if the match has another type.
pub(super) type Step<T> = Option<(Vec<Change>, T)>;

/// Changes each match of a path in the command's document, and returns their results. A value that matches
/// twice is changed once.
pub(super) fn update<T: Clone>(
    c: &mut Context<'_>,
    path: &Path,
    event: &'static str,
    mut step: impl FnMut(&dyn Node) -> Result<Step<T>, Error>,
) -> Result<Vec<Option<T>>, Error> {
    let root = existing(c.db, c.args[1])?;
    let (matches, mut plan) = (path.select_metered(root, c.meter)?, Plan::new(root, c.meter));
    let (mut results, mut seen) = (Vec::new(), BTreeMap::new());
    for found in &matches {
        if let Some(&(first, result_bytes)) = seen.get(&found.at) {
            c.meter.charge_work(result_bytes)?;
            results.extend_from_within(first..=first);
            continue;
        }
        let work_bytes = c.meter.work_bytes();
        let (changes, result) = step(found.node)?.unzip();
        seen.insert(&found.at, (results.len(), c.meter.work_bytes() - work_bytes));
        changes.into_iter().flatten().try_for_each(|change| plan.push(found, change))?;
        results.push(result);
    }
    apply(c, c.args[1], &plan.finish(), event)?;
    Ok(results)
}

/// Writes the results of [`update`]. For a legacy path, writes only the last result, or an error that ends
/// with `otherwise` if there is no result.
pub(super) fn reply<T>(
    c: &mut Context<'_>,
    path: &Path,
    results: Vec<Option<T>>,
    otherwise: &str,
    write: impl Fn(&mut Writer<'_>, T),
) -> Result<(), Error> {
    if path.is_legacy() {
        write(&mut c.reply, results.into_iter().flatten().last().ok_or_else(|| no_path_or(otherwise))?);
        return Ok(());
    }
    c.reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(&mut c.reply, result),
            None => c.reply.null(),
        }
    }
    Ok(())
}

/// Writes a length.
pub(super) fn write_length(reply: &mut Writer<'_>, length: usize) {
    reply.count(length as u64);
}
