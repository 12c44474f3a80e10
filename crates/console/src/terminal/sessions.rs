//! The open sessions of all command lines, and their expiry.

use super::requests::Dialog;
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
/// The timeout of a session whose command is waiting. Its page polls without pause, so after this long
/// without a request the page counts as gone. Otherwise the messages of its subscription would pile up.
const WAITING_TIMEOUT: Duration = Duration::from_secs(30);

/// All sessions, by id.
#[derive(Default)]
pub(crate) struct Terminals(Mutex<HashMap<String, Entry>>);

struct Entry {
    /// The token of the login that opened the session.
    owner: Option<String>,
    used: Instant,
    dialog: Arc<AsyncMutex<Dialog>>,
}

impl Terminals {
    /// The session with this id, if it is still open and belongs to this login.
    pub(super) fn find(&self, viewer: &Viewer, id: &str) -> Option<Arc<AsyncMutex<Dialog>>> {
        let mut all = lock(&self.0);
        let entry = all.get_mut(id).filter(|entry| entry.owner == viewer.token)?;
        entry.used = Instant::now();
        Some(entry.dialog.clone())
    }

    /// Keeps a new session open, and returns its id.
    pub(super) fn add(&self, viewer: &Viewer, session: Session) -> Result<String, Error> {
        let (id, dialog) = (random_token(), Arc::new(AsyncMutex::new(Dialog::new(session))));
        let mut all = lock(&self.0);
        if all.len() >= SESSIONS_MAX {
            let text = tr!(
                viewer.language,
                "{SESSIONS_MAX} command lines are open on this node. Close one first.",
                "本节点已打开 {SESSIONS_MAX} 个命令行，请先关闭一个。"
            );
            return Err(Error::Input(text));
        }
        all.insert(id.clone(), Entry { owner: viewer.token.clone(), used: Instant::now(), dialog });
        let (console, watched) = (viewer.console.clone(), id.clone());
        tokio::spawn(async move { console.terminals.expire(&watched).await });
        Ok(id)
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
            let Ok(is_waiting) = entry.dialog.try_lock().map(|it| it.session.prompt().is_waiting) else {
                continue;
            };
            if entry.used.elapsed() > if is_waiting { WAITING_TIMEOUT } else { IDLE_TIMEOUT } {
                all.remove(id);
            }
        }
    }
}
