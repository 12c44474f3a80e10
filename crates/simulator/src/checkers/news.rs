//! What is pushed to clients. A message is heard once at most, in the order of its publisher, and never if it was refused; in a whole world
//! by all who listen. And whatever happened meanwhile, who has kept its connection keeps no value that has changed since it was read.

use super::Finding;
use crate::history::{Fate, History, Listener, News};
use std::collections::BTreeMap;

/// Judges what every listener has heard, and what it keeps.
pub fn check(history: &History) -> Vec<Finding> {
    let news = &history.news;
    let judge = |(number, listener): (usize, &Listener)| {
        let at_the_end = || missed(news, listener, history.quiet_since).or_else(|| stale(news, listener));
        let wrong = misheard(news, listener).or_else(|| at_the_end().filter(|_| listener.stayed))?;
        Some(Finding::new("news", format!("listener {number}, there since {} ns, {wrong}", listener.since)))
    };
    news.listeners.iter().enumerate().filter_map(judge).collect()
}

fn misheard(news: &News, listener: &Listener) -> Option<String> {
    let mut last_of = BTreeMap::new();
    listener.heard.iter().find_map(|&message| {
        let Some(published) = news.published.get(message).filter(|said| said.fate != Fate::Refused) else {
            return Some(format!("heard message {message}, which wasn't published"));
        };
        let before = last_of.insert(published.by, message).filter(|before| *before >= message)?;
        Some(format!("heard message {message} behind message {before} of the same connection"))
    })
}

fn missed(news: &News, listener: &Listener, quiet_since: Option<u64>) -> Option<String> {
    let since = quiet_since.filter(|_| !news.is_lossy)?.max(listener.since);
    let mut owed =
        (0..).zip(&news.published).filter(|(_, said)| said.fate == Fate::Done && said.called > since);
    let (message, _) = owed.find(|(message, _)| !listener.heard.contains(message))?;
    Some(format!("missed message {message} in a whole world"))
}

fn stale(news: &News, listener: &Listener) -> Option<String> {
    listener.kept.iter().find_map(|(counter, kept)| {
        let count = news.counts.get(counter).filter(|count| *count > kept)?;
        Some(format!("still keeps {kept} of counter {counter}, which has come to {count}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Published;

    /// Three messages of one connection: one while things went wrong, one after that, one refused. A counter has come to 2.
    fn complaint(heard: &[usize], kept: u64) -> String {
        let published = [(1, Fate::Done), (11, Fate::Done), (12, Fate::Refused)];
        let news = News {
            is_lossy: false,
            published: published.map(|(called, fate)| Published { by: 0, called, fate }).into(),
            listeners: vec![Listener {
                since: 0,
                stayed: true,
                heard: heard.into(),
                kept: [(7, kept)].into(),
            }],
            counts: [(7, 2)].into(),
        };
        let findings = check(&History { news, quiet_since: Some(10), ..History::default() });
        findings.into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn what_is_lost_doubled_reordered_invented_or_stale_is_seen() {
        assert_eq!(complaint(&[0, 1], 2), "");
        assert_eq!(complaint(&[1], 2), "", "over a cut, messages may be lost");
        assert!(complaint(&[0], 2).contains("missed message 1"));
        assert!(complaint(&[1, 1], 2).contains("1 behind message 1"));
        assert!(complaint(&[1, 0], 2).contains("0 behind message 1"));
        assert!(complaint(&[1, 2], 2).contains("wasn't published"));
        assert!(complaint(&[0, 1], 1).contains("still keeps 1"));
    }
}
