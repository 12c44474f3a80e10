//! The open sessions of all command lines, and their expiry.

use super::session::Session;
use crate::access::lock;
use crate::access::sessions::random_token;
use crate::error::Error;
use crate::viewer::Viewer;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::sleep;

/// How many sessions may be open.
const SESSIONS_MAX: usize = 100;
/// A session is closed after this long without a command.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// A page asks without pause while its command waits. If it has gone, a blocking pop must not take an element
/// that nobody will see.
const WAITING_TIMEOUT: Duration = Duration::from_secs(5);

/// All sessions, by id.
#[derive(Default)]
pub(crate) struct Terminals(Mutex<HashMap<String, Entry>>);

struct Entry {
    /// The login that opened it.
    owner: Option<String>,
    used: Instant,
    session: Arc<AsyncMutex<Session>>,
}

impl Terminals {
    /// The session with this id, or a new one if the id is empty.
    pub(super) async fn find_or_open(
        &self,
        viewer: &Viewer,
        id: &str,
    ) -> Result<(String, Arc<AsyncMutex<Session>>), Error> {
        // Also checks that the user's login still holds.
        let connection = viewer.connect().await?;
        if !id.is_empty() {
            let mut all = lock(&self.0);
            // A new connection in its place would run the command in another database, or outside its MULTI.
            let entry = all.get_mut(id).filter(|entry| entry.owner == viewer.token);
            let entry = entry.ok_or_else(|| Session::closed(viewer.language))?;
            entry.used = Instant::now();
            return Ok((id.into(), entry.session.clone()));
        }
        let (id, session) = (random_token(), Arc::new(AsyncMutex::new(Session::open(connection).await?)));
        let mut all = lock(&self.0);
        if all.len() >= SESSIONS_MAX {
            let text = tr!(
                viewer.language,
                "{SESSIONS_MAX} command lines are open on this node. Close one first.",
                "本节点已打开 {SESSIONS_MAX} 个命令行，请先关闭一个。"
            );
            return Err(Error::Input(text));
        }
        all.insert(
            id.clone(),
            Entry { owner: viewer.token.clone(), used: Instant::now(), session: session.clone() },
        );
        let (console, watched) = (viewer.console.clone(), id.clone());
        tokio::spawn(async move { console.terminals.expire(&watched).await });
        Ok((id, session))
    }

    pub(super) fn close(&self, viewer: &Viewer, id: &str) {
        lock(&self.0).retain(|key, entry| key != id || entry.owner != viewer.token);
    }

    /// Returns when the session has been closed, by its page or for lack of use.
    async fn expire(&self, id: &str) {
        loop {
            sleep(WAITING_TIMEOUT / 2).await;
            let mut all = lock(&self.0);
            let Some(entry) = all.get(id) else { return };
            let Ok(is_waiting) = entry.session.try_lock().map(|session| session.prompt().is_waiting) else {
                continue;
            };
            if entry.used.elapsed() > if is_waiting { WAITING_TIMEOUT } else { IDLE_TIMEOUT } {
                all.remove(id);
            }
        }
    }
}
