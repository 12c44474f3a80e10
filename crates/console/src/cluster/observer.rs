//! Asks the cluster for its nodes' reports.
//!
//! A node's console asks that node, which gathers the rest over its peer links. The demo asks every node that
//! runs, so it sees both sides of a partition.

use super::model::Cluster;
use crate::connection::Connection;
use crate::error::Error;
use crate::viewer::Viewer;
use base::OrdMap;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use status::gather::{Gathered, NodeReport};
use std::time::Duration;
use tokio::time::timeout;

/// How long the demo waits for one node, which may have been paused just now.
const DEMO_TIMEOUT: Duration = Duration::from_secs(1);

/// The connections of one view.
#[derive(Default)]
pub(crate) struct Observer {
    connections: OrdMap<Option<u32>, Connection>,
    /// Whether the user may not run SIHAI GATHER. Asking again would only fill the ACL log.
    is_restricted: bool,
}

impl Observer {
    /// Whether [`Self::cluster`] has only the node's own status, because the user may not run SIHAI GATHER.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// The cluster as it is now.
    pub(crate) async fn cluster(&mut self, viewer: &Viewer) -> Result<Cluster, Error> {
        if !self.is_restricted {
            match self.gather(viewer, &["STATUS"]).await {
                Ok(gathered) => return Ok(Cluster::new(viewer, gathered)),
                Err(error) if error.is_denied() => self.is_restricted = true,
                Err(error) => return Err(error),
            }
        }
        let report: status::json::Report = self.call_json(viewer, &["SIHAI", "STATUS"]).await?;
        let node = report.node;
        Ok(Cluster::new(viewer, Gathered { node, reports: vec![NodeReport { node, age_ms: 0, report }] }))
    }

    /// Executes `SIHAI GATHER` with a topic and its arguments.
    pub(crate) async fn gather<T: DeserializeOwned>(
        &mut self,
        viewer: &Viewer,
        topic: &[&str],
    ) -> Result<Gathered<T>, Error> {
        let command = [&["SIHAI", "GATHER"], topic].concat();
        let Some(demo) = &viewer.console.demo else { return self.call_json(viewer, &command).await };
        let mut idle = std::mem::take(&mut self.connections);
        let asked = demo.running().into_iter().map(|node| {
            let call = call_json::<Gathered<T>>(viewer, Some(node), idle.remove(&Some(node)), &command);
            async move { (node, timeout(DEMO_TIMEOUT, call).await) }
        });
        let mut newest = OrdMap::<u32, NodeReport<T>>::new();
        for (node, answer) in join_all(asked.collect::<Vec<_>>()).await {
            let Ok((connection, result)) = answer else { continue };
            self.connections.extend(connection.map(|connection| (Some(node), connection)));
            let gathered = match result {
                Err(error) if error == Error::LoginRequired || error.is_denied() => return Err(error),
                Err(_) => continue,
                Ok(gathered) => gathered,
            };
            for report in gathered.reports {
                if newest.get(&report.node).is_none_or(|known| report.age_ms < known.age_ms) {
                    newest.insert(report.node, report);
                }
            }
        }
        Ok(Gathered { node: viewer.node.unwrap_or_default(), reports: newest.into_values().collect() })
    }

    async fn call_json<T: DeserializeOwned>(
        &mut self,
        viewer: &Viewer,
        command: &[&str],
    ) -> Result<T, Error> {
        let (connection, result) =
            call_json(viewer, viewer.node, self.connections.remove(&viewer.node), command).await;
        self.connections.extend(connection.map(|connection| (viewer.node, connection)));
        result
    }
}

/// Executes a command on `connection` or on a new one, and hands the connection back if it is still usable.
async fn call_json<T: DeserializeOwned>(
    viewer: &Viewer,
    node: Option<u32>,
    connection: Option<Connection>,
    command: &[&str],
) -> (Option<Connection>, Result<T, Error>) {
    let mut connection = match connection {
        Some(connection) => connection,
        None => match viewer.connect_to(node).await {
            Ok(connection) => connection,
            Err(error) => return (None, Err(error)),
        },
    };
    let result = connection.call_json(command).await;
    (matches!(result, Ok(_) | Err(Error::Reply(_))).then_some(connection), result)
}
