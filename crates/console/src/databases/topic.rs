//! One topic of `SIHAI GATHER`, and the card that shows it.

use crate::cluster::model::Cluster;
use crate::cluster::observer::Observer;
use crate::error::Error;
use crate::format;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use maud::{Markup, html};
use serde::de::DeserializeOwned;
use status::gather::NodeReport;
use std::time::{Duration, Instant};

/// The nodes' latest reports on a topic.
pub(super) struct Topic<T> {
    name: &'static str,
    /// The rights that a user needs besides `SIHAI GATHER`, in English and in Chinese.
    also_needs: Option<[&'static str; 2]>,
    interval: Duration,
    fetched: Option<Instant>,
    /// The reports, or `None` if the user may not see them. Asking again would only fill the ACL log.
    reports: Option<Vec<NodeReport<T>>>,
}

/// The content of a topic's card.
pub(super) struct Content {
    /// A few words beside the title.
    pub(super) summary: Option<String>,
    pub(super) body: Markup,
}

impl<T: DeserializeOwned> Topic<T> {
    pub(super) fn new(name: &'static str, also_needs: Option<[&'static str; 2]>, interval: Duration) -> Self {
        Self { name, also_needs, interval, fetched: None, reports: Some(Vec::new()) }
    }

    /// Fetches the reports if they are due.
    pub(super) async fn refresh(&mut self, observer: &mut Observer, viewer: &Viewer) -> Result<(), Error> {
        if observer.is_restricted() {
            self.reports = None;
        }
        if self.reports.is_none() || self.fetched.is_some_and(|at| at.elapsed() < self.interval) {
            return Ok(());
        }
        self.reports = match observer.gather(viewer, &[self.name]).await {
            Ok(gathered) => Some(gathered.reports),
            Err(error) if error.is_denied() => None,
            Err(error) => return Err(error),
        };
        self.fetched = Some(Instant::now());
        Ok(())
    }

    /// Renders a card with the reports' `content`. The card names the nodes that gave no report.
    pub(super) fn card(
        &self,
        viewer: &Viewer,
        cluster: &Cluster,
        (id, title): (&str, &str),
        content: impl FnOnce(&[NodeReport<T>]) -> Content,
    ) -> Markup {
        let language = viewer.language;
        let Some(reports) = &self.reports else {
            let hint = match self.also_needs {
                Some([english, chinese]) => tr!(
                    language,
                    "It needs SIHAI GATHER and {english}.",
                    "需要 SIHAI GATHER 的权限，还需要{chinese}的权限。"
                ),
                None => tr!(language, "It needs SIHAI GATHER.", "需要 SIHAI GATHER 的权限。"),
            };
            let denied = language.pick("Your user may not see this", "当前用户无权查看");
            return layout::card(id, title, html! {}, layout::empty(denied, &hint));
        };
        let Content { summary, body } = content(reports);
        let silent = cluster.members.iter().filter(|member| reports.iter().all(|it| it.node != member.id));
        let silent: Vec<String> = silent.map(|member| viewer.node_name(member.id)).collect();
        let silent = match silent.len() {
            0 => None,
            1 | 2 => Some(format::list(language, silent)),
            count => Some(tr!(language, "{count} nodes", "{count} 个节点")),
        };
        let aside = html! {
            @if let Some(summary) = summary { span { (summary) } }
            @if let Some(names) = silent {
                (layout::badge(Tone::Warn, &tr!(language, "No report from {names}", "未收到报告：{names}")))
            }
        };
        layout::card(id, title, aside, body)
    }
}
