//! Available databases: once everybody can talk again, every node says the same; each acknowledged increment counts once; what was put in and
//! never taken out is there; and what was taken out by somebody who had seen it stays out (DESIGN.md, section 8).
//!
//! An acknowledged change is on one disk at first, or with `appendfsync everysec` soon will be. Where that disk was lost later, or the power,
//! nobody can say whether it was told before, so it may count or not.

use super::Finding;
use crate::history::{Deed, DeedAction, History, Loss, Outcome, Reply, Rumours};
use crate::world::MILLI;
use std::collections::{BTreeMap, BTreeSet};

/// Judges what was done and what all nodes said in the end.
pub fn check(history: &History) -> Vec<Finding> {
    let rumours = &history.rumours;
    let Some(heard) = rumours.heard.first() else { return Vec::new() };
    let mut findings = Vec::new();
    for (counter, sum) in heard.counts.iter().flatten().enumerate() {
        findings.extend(wrong_sum(history, counter, *sum));
    }
    if let Some(members) = &heard.members {
        findings.extend(wrong_members(history, members));
    }
    findings
}

fn finding(text: String) -> Finding {
    Finding::new("rumours", text)
}

/// Whether what was acknowledged is sure to have lasted.
fn is_sure(history: &History, deed: &Deed) -> bool {
    let lost = |loss: &Loss| loss.host == deed.host && (loss.from..=loss.until).contains(&deed.called);
    matches!(deed.outcome, Outcome::Done(_)) && !history.rumours.losses.iter().any(lost)
}

fn wrong_sum(history: &History, counter: usize, sum: i64) -> Option<Finding> {
    let (mut least, mut most) = (0, 0);
    for deed in &history.rumours.deeds {
        let DeedAction::Count { counter: of, by } = deed.action else { continue };
        if of == counter && deed.outcome != Outcome::Refused {
            most += by;
            least += if is_sure(history, deed) { by } else { 0 };
        }
    }
    let is_right = (least..=most).contains(&sum);
    (!is_right).then(|| finding(format!("counter {counter} is {sum}, and must be from {least} to {most}")))
}

/// What was done to a member, for people.
fn told(rumours: &Rumours, member: u64) -> String {
    let is_about = |deed: &&Deed| match deed.action {
        DeedAction::Put(of) | DeedAction::Take(of) => of == member,
        DeedAction::Count { .. } => false,
    };
    let line = |Deed { action, host, called, outcome }: &Deed| {
        format!("{action:?} on host {host} at {} ms: {outcome:?}", called / MILLI)
    };
    rumours.deeds.iter().filter(is_about).map(line).collect::<Vec<_>>().join(", ")
}

fn wrong_members(history: &History, members: &BTreeSet<u64>) -> Vec<Finding> {
    let mut taken: BTreeMap<u64, bool> = BTreeMap::new();
    for deed in &history.rumours.deeds {
        if let DeedAction::Take(member) = deed.action
            && deed.outcome != Outcome::Refused
        {
            let surely = is_sure(history, deed) && deed.outcome == Outcome::Done(Reply::Integer(1));
            *taken.entry(member).or_default() |= surely;
        }
    }
    let (mut findings, rumours) = (Vec::new(), &history.rumours);
    for deed in &rumours.deeds {
        let DeedAction::Put(member) = deed.action else { continue };
        let is_there = members.contains(&member);
        match taken.get(&member) {
            Some(true) if is_there => {
                findings.push(finding(format!(
                    "member {member} was taken out and is back from the dead: {}",
                    told(rumours, member)
                )));
            }
            None if !is_there && is_sure(history, deed) => {
                findings.push(finding(format!(
                    "member {member} was put in, never taken out, and is lost: {}",
                    told(rumours, member)
                )));
            }
            None if is_there && deed.outcome == Outcome::Refused => {
                findings.push(finding(format!("member {member} was refused and is there")));
            }
            _ => {}
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Hearsay;

    fn judged(deeds: &[(DeedAction, i64)], count: i64, members: &[u64], losses: &[(usize, u64)]) -> usize {
        let deed = |(action, answer): &(DeedAction, i64)| Deed {
            action: *action,
            host: 1,
            called: 5,
            outcome: Outcome::Done(Reply::Integer(*answer)),
        };
        let heard = Hearsay { counts: Some(vec![count]), members: Some(members.iter().copied().collect()) };
        let losses =
            losses.iter().map(|(host, until)| Loss { host: *host, from: 3, until: *until }).collect();
        let deeds = deeds.iter().map(deed).collect();
        let rumours = Rumours { deeds, heard: vec![heard], losses, ..Rumours::default() };
        check(&History { rumours, ..History::default() }).len()
    }

    #[test]
    fn lost_and_doubled_increments_are_seen() {
        let by = |by| (DeedAction::Count { counter: 0, by }, by);
        assert_eq!(judged(&[by(2), by(3)], 5, &[], &[]), 0);
        assert_eq!(judged(&[by(2), by(3)], 3, &[], &[]), 1);
        assert_eq!(judged(&[by(2), by(3)], 7, &[], &[]), 1);
        assert_eq!(judged(&[by(2), by(3)], 3, &[], &[(1, 6)]), 0, "its disk was lost later");
        assert_eq!(judged(&[by(2), by(3)], 3, &[], &[(1, 4), (2, 9)]), 1);
    }

    #[test]
    fn what_comes_back_from_the_dead_and_what_is_lost_are_seen() {
        let (put, take) = ((DeedAction::Put(7), 1), (DeedAction::Take(7), 1));
        assert_eq!(judged(&[put], 0, &[7], &[]), 0);
        assert_eq!(judged(&[put], 0, &[], &[]), 1);
        assert_eq!(judged(&[put, take], 0, &[], &[]), 0);
        assert_eq!(judged(&[put, take], 0, &[7], &[]), 1);
    }
}
