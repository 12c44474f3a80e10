//! JSON.SET, JSON.MSET, JSON.MERGE, JSON.DEL and JSON.CLEAR.

use super::plan::{self, Plan, outermost};
use super::{existing, path_at};
use crate::args::is;
use crate::error::Error;
use crate::execute::Context;
use base::database::documents::{Change, Content, Edit, Json, Node, Number};
use base::database::{Document, EventClass};
use base::meter::Meter;
use json::Precision;
use json::path::{Match, Path};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The condition of JSON.SET.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    ReplaceOrAdd,
    /// NX: only add a value that doesn't exist.
    Add,
    /// XX: only replace a value that exists.
    Replace,
}

fn set_options(mut options: &[&[u8]]) -> Result<(Mode, Option<Precision>), Error> {
    const PRECISIONS: [(&str, Precision); 4] = [
        ("fp16", Precision::Half),
        ("bf16", Precision::Brain),
        ("fp32", Precision::Single),
        ("fp64", Precision::Double),
    ];
    let (mut mode, mut precision) = (Mode::ReplaceOrAdd, None);
    loop {
        options = match options {
            [] => return Ok((mode, precision)),
            [option, rest @ ..] if mode == Mode::ReplaceOrAdd && (is(option, "nx") || is(option, "xx")) => {
                mode = if is(option, "nx") { Mode::Add } else { Mode::Replace };
                rest
            }
            [option, name, rest @ ..] if is(option, "fpha") => {
                let found = PRECISIONS.into_iter().find(|(known, _)| is(name, known));
                precision = Some(found.ok_or(Error::Other("ERR invalid FPHA type"))?.1);
                rest
            }
            _ => return Err(Error::Syntax),
        };
    }
}

pub(super) fn set(c: &mut Context<'_>) -> Result<(), Error> {
    let (mode, precision) = set_options(&c.args[4..])?;
    let document = c.db.document(c.args[1])?;
    let (path, mut value) = (path_at(c, 2)?, json::parse_metered(c.args[3], c.meter)?);
    if precision.is_some_and(|precision| !precision.round_arrays(&mut value)) {
        return Err(Error::Other("ERR value out of range for the FPHA type"));
    }
    let edits = plan_set(document, &path, value, mode, c.meter)?;
    plan::apply(c, c.args[1], &edits, "json.set")?;
    if edits.is_empty() {
        c.reply.null()
    } else {
        c.reply.ok()
    }
    Ok(())
}

fn plan_set(
    document: Option<&dyn Document>,
    path: &Path,
    value: Json,
    mode: Mode,
    meter: Meter<'_>,
) -> Result<Vec<Edit>, Error> {
    let root = match (document, mode) {
        (None, Mode::Replace) => return Ok(Vec::new()),
        (Some(_), Mode::Add) if path.is_root() => return Ok(Vec::new()),
        _ if path.is_root() => {
            if meter.is_on() {
                let bytes = value.size() as usize;
                meter.check_indivisible(bytes)?;
                meter.charge_growth(bytes)?;
            }
            return Ok(vec![Edit { at: Vec::new(), change: Change::Put(value) }]);
        }
        (None, _) => return Err(Error::Other("ERR new objects must be created at the root")),
        (Some(root), _) => root,
    };
    let (matches, mut plan) = (outermost(path.select_metered(root, meter)?), Plan::new(root, meter));
    if mode != Mode::Replace && (matches.is_empty() || mode == Mode::Add && !path.is_singular()) {
        return plan_addition(root, path, value, meter);
    }
    for found in matches.iter().filter(|_| mode != Mode::Add) {
        plan.push(found, Change::Put(value.clone()))?;
    }
    Ok(plan.finish())
}

/// Adds the member that a path names, if its object exists.
fn plan_addition(root: &dyn Node, path: &Path, value: Json, meter: Meter<'_>) -> Result<Vec<Edit>, Error> {
    if !path.is_singular() {
        return Err(Error::Other("ERR wrong static path"));
    }
    let name = path.last_name().ok_or(Error::Other("ERR array index out of range"))?;
    let mut plan = Plan::new(root, meter);
    if let Some(parent) =
        path.select_parents(root)?.first().filter(|parent| parent.node.content() == Content::Object)
    {
        plan.push(parent, Change::Add(name.to_vec(), value))?;
    }
    Ok(plan.finish())
}

pub(super) fn mset(c: &mut Context<'_>) -> Result<(), Error> {
    let (triples, []) = c.args[1..].as_chunks::<3>() else { return Err(Error::Arity("json.mset")) };
    let mut repeats: BTreeMap<&[u8], usize> = BTreeMap::new();
    triples.iter().for_each(|[key, ..]| *repeats.entry(key).or_default() += 1);
    // If a key is repeated, its later triples are planned on a draft that has the earlier edits.
    let mut drafts: BTreeMap<&[u8], Box<dyn Document>> = BTreeMap::new();
    let mut planned = Vec::new();
    for [key, path, value] in triples {
        let stored = c.db.document(key)?;
        let document = drafts.get(key).map(Box::as_ref).or(stored);
        let edits = plan_set(
            document,
            &super::parse_path(c, path)?,
            json::parse_metered(value, c.meter)?,
            Mode::ReplaceOrAdd,
            c.meter,
        )?;
        if repeats[key] > 1 {
            let draft = match drafts.entry(key) {
                Entry::Occupied(draft) => draft.into_mut(),
                Entry::Vacant(draft) => draft.insert(stored.unwrap_or(&Json::Null).draft()),
            };
            edits.iter().for_each(|edit| _ = draft.edit(edit));
        }
        planned.push((key, edits));
    }
    // Drop the drafts first. While they share the documents, every edit would copy its path.
    drop(drafts);
    planned.iter().try_for_each(|(key, edits)| plan::apply(c, key, edits, "json.mset"))?;
    c.reply.ok();
    Ok(())
}

pub(super) fn merge(c: &mut Context<'_>) -> Result<(), Error> {
    if c.args.len() > 4 {
        return Err(Error::Syntax);
    }
    let document = c.db.document(c.args[1])?;
    let (path, patch) = (path_at(c, 2)?, json::parse_metered(c.args[3], c.meter)?);
    let matches = document.map(|root| path.select_metered(root, c.meter)).transpose()?.unwrap_or_default();
    let has_matches = !matches.is_empty();
    let edits = match document.filter(|_| has_matches) {
        Some(root) => {
            let mut plan = Plan::new(root, c.meter);
            outermost(matches).iter().try_for_each(|found| plan_merge(&mut plan, found, &patch))?;
            plan.finish()
        }
        None => plan_set(document, &path, patch, Mode::ReplaceOrAdd, c.meter)?,
    };
    plan::apply(c, c.args[1], &edits, "json.merge")?;
    if has_matches || !edits.is_empty() {
        c.reply.ok()
    } else {
        c.reply.null()
    }
    Ok(())
}

/// Plans a merge patch (RFC 7396) as the smallest edits that have its effect.
fn plan_merge(plan: &mut Plan<'_>, target: &Match<'_>, patch: &Json) -> Result<(), Error> {
    let (Content::Object, Json::Object(members)) = (target.node.content(), patch) else {
        return plan.push(target, Change::Put(without_null_members(patch)));
    };
    members.iter().try_for_each(|(name, value)| match (target.node.member(name), value) {
        (None, Json::Null) => Ok(()),
        (None, value) => plan.push(target, Change::Add(name.clone(), without_null_members(value))),
        (Some((rank, _)), Json::Null) => plan.push(target, Change::Remove(rank..rank + 1)),
        (Some((rank, node)), value) => {
            plan_merge(plan, &Match { at: [&target.at, &[rank][..]].concat(), node }, value)
        }
    })
}

/// The result of a patch on a value that isn't an object.
fn without_null_members(patch: &Json) -> Json {
    let Json::Object(members) = patch else { return patch.clone() };
    let kept = members.iter().filter(|(_, value)| *value != Json::Null);
    Json::Object(kept.map(|(name, value)| (name.clone(), without_null_members(value))).collect())
}

pub(super) fn delete(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let document = c.db.document(key)?;
    let path = path_at(c, 2)?;
    let matches =
        outermost(document.map(|root| path.select_metered(root, c.meter)).transpose()?.unwrap_or_default());
    let count = matches.len();
    // As in Redis, deleting the root's last child deletes the key.
    let children = matches.iter().filter(|found| found.at.len() == 1).count();
    if count > 0 && (path.is_root() || document.is_some_and(|root| root.count() == children)) {
        c.db.remove(key);
        c.db.notify(EventClass::Module, "json.del", key);
    } else {
        let removal =
            |Match { mut at, .. }| at.pop().map(|rank| Edit { at, change: Change::Remove(rank..rank + 1) });
        let edits = plan::in_safe_order(matches.into_iter().filter_map(removal).collect());
        plan::apply(c, key, &edits, "json.del")?;
    }
    c.reply.count(count as u64);
    Ok(())
}

pub(super) fn clear(c: &mut Context<'_>) -> Result<(), Error> {
    if c.args.len() > 3 {
        return Err(Error::Arity("json.clear"));
    }
    let root = existing(c.db, c.args[1])?;
    let mut plan = Plan::new(root, c.meter);
    for found in outermost(path_at(c, 2)?.select_metered(root, c.meter)?) {
        let cleared = match found.node.content() {
            Content::Array if found.node.count() > 0 => Json::Array(Vec::new()),
            Content::Object if found.node.count() > 0 => Json::Object(Vec::new()),
            Content::Number(number) if number.to_f64() != 0.0 => Json::Number(Number::Integer(0)),
            _ => continue,
        };
        plan.push(&found, Change::Put(cleared))?;
    }
    let edits = plan.finish();
    plan::apply(c, c.args[1], &edits, "json.clear")?;
    c.reply.count(edits.len() as u64);
    Ok(())
}
