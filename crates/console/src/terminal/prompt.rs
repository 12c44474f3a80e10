//! The state of a command line that its user sees: the database, and whether a transaction is open.
//!
//! The prompt follows the replies to SELECT, WATCH, MULTI, EXEC and DISCARD. It can't be wrong about the
//! database, because the session selects the prompt's database again before each command.

use crate::format;
use maud::{Markup, html};
use resp::{ErrorKind, Frame};

/// The state that the user sees.
#[derive(Clone, Default)]
pub(super) struct Prompt {
    /// The argument of the last SELECT. Without one the connection is in database 0, which needs no right to
    /// SELECT.
    pub(super) database: Option<Vec<u8>>,
    /// Inside MULTI, an item for each queued command: the database that it selects, if it is a SELECT.
    queued: Option<Vec<Option<Vec<u8>>>>,
    /// Whether the connection watches a key.
    pub(super) is_watching: bool,
    /// Whether a reply is outstanding, or messages may come.
    pub(super) is_waiting: bool,
    /// Whether the last command has failed, so that the rest of a pasted block must not run.
    pub(super) has_failed: bool,
}

impl Prompt {
    /// The prompt of a new connection in `database`.
    pub(super) fn new(database: Option<Vec<u8>>) -> Self {
        Self { database, ..Self::default() }
    }

    pub(super) fn is_in_multi(&self) -> bool {
        self.queued.is_some()
    }

    pub(super) fn text(&self) -> String {
        let database = self.shown_database().map_or(String::new(), |name| format!("[{name}]"));
        format!("{database}{}›", if self.is_in_multi() { "(TX)" } else { "" })
    }

    /// The element `prompt`, which also carries the state to the script. `session` is empty if there is none,
    /// and `responses` counts the session's responses, including the one that holds this element.
    pub(super) fn render(&self, session: &str, responses: u64) -> Markup {
        html! {
            span #prompt data-session=(session) data-responses=(responses) data-database=[self.shown_database()]
                data-waiting[self.is_waiting] data-failed[self.has_failed] { (self.text()) }
        }
    }

    /// Updates the prompt's state from the reply to the command `name`.
    pub(super) fn handle_reply(&mut self, name: &str, args: &[Vec<u8>], reply: &Frame) {
        let error = reply.error().map(|text| ErrorKind::of(&text));
        self.has_failed = error.is_some();
        let selected = args.get(1).filter(|_| name == "select").cloned();
        match (name, error, &mut self.queued) {
            ("exec", Some(ErrorKind::CommandDenied), _) => {}
            ("exec", ..) => self.handle_exec_reply(reply),
            (_, Some(_), _) => {}
            ("multi", ..) => self.queued = Some(Vec::new()),
            ("discard", ..) => (self.queued, self.is_watching) = (None, false),
            ("watch" | "unwatch", _, None) => self.is_watching = name == "watch",
            (.., Some(queued)) if *reply == Frame::Simple(b"QUEUED".into()) => {
                // An EXEC whose outcome is unknown may have changed the database, so even database 0 is
                // selected again.
                if selected.is_some() {
                    self.database.get_or_insert_with(|| b"0".into());
                }
                queued.push(selected);
            }
            ("select", ..) => self.database = selected,
            _ => {}
        }
    }

    fn handle_exec_reply(&mut self, reply: &Frame) {
        // A transaction that WATCH has aborted replies with nil.
        self.has_failed = reply.elements().is_none_or(|all| all.iter().any(|it| it.error().is_some()));
        self.is_watching &= !self.is_in_multi();
        let queued = self.queued.take().unwrap_or_default();
        for (selected, reply) in queued.into_iter().zip(reply.elements().unwrap_or_default()) {
            if selected.is_some() && reply.error().is_none() {
                self.database = selected;
            }
        }
    }

    fn shown_database(&self) -> Option<String> {
        self.database.as_deref().map(format::escaped).filter(|name| name != "0")
    }
}
