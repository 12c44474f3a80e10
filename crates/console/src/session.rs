//! A connection to one database, for the length of a request.

use crate::connection::Connection;
use crate::error::Error;
use crate::language::Language;
use crate::viewer::Viewer;
use resp::{ErrorKind, Frame};

/// A command's name and arguments.
pub(crate) type Command = Vec<Vec<u8>>;

/// Builds a [`Command`] from strings and byte strings.
macro_rules! command {
    ($($word:expr),* $(,)?) => { vec![$(AsRef::<[u8]>::as_ref(&$word).to_vec()),*] };
}
pub(crate) use command;

/// The user's connection to a database.
pub(crate) struct Session<'a> {
    pub(crate) viewer: &'a Viewer,
    pub(crate) language: Language,
    db: &'a str,
    /// The connection, or `None` after a failed or cancelled command. The next command connects again.
    connection: Option<Connection>,
    is_selected: bool,
}

impl<'a> Session<'a> {
    /// Connects. The database is selected by the first command that needs it, so that the page can offer
    /// other databases if this one is refused.
    pub(crate) async fn open(viewer: &'a Viewer, db: &'a str) -> Result<Self, Error> {
        let connection = Some(viewer.connect().await?);
        Ok(Self { viewer, language: viewer.language, db, connection, is_selected: false })
    }

    /// Whether this session's database has this number or name.
    pub(crate) fn uses(&self, index: u32, name: &str) -> bool {
        if self.db.is_empty() { index == 0 } else { self.db == name || self.db.parse() == Ok(index) }
    }

    /// Executes a command. An error reply is an [`Error::Reply`].
    pub(crate) async fn call(&mut self, command: Command) -> Result<Frame, Error> {
        checked(self.call_all(&[command]).await?.remove(0))
    }

    /// Executes a pipeline. Error replies are among the results.
    pub(crate) async fn call_all(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Error> {
        if !self.is_selected || self.connection.is_none() {
            // A user may read database 0 without the right to SELECT.
            if !self.uses(0, "") {
                self.call_node(command!["SELECT", self.db]).await?;
            }
            // Browsing shouldn't change which keys are evicted. The reply is ignored, as the user may lack
            // this right.
            self.exchange(&[command!["CLIENT", "NO-TOUCH", "ON"]]).await?;
            self.is_selected = true;
        }
        self.exchange(commands).await
    }

    /// Executes a command that needs no database.
    pub(crate) async fn call_node(&mut self, command: Command) -> Result<Frame, Error> {
        checked(self.exchange(&[command]).await?.remove(0))
    }

    async fn exchange(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Error> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.is_selected = false;
                self.viewer.connect().await?
            }
        };
        let replies = connection.call_all(commands).await?;
        self.connection = Some(connection);
        Ok(replies)
    }
}

/// Turns an error reply into an error.
pub(crate) fn checked(reply: Frame) -> Result<Frame, Error> {
    reply.error().map(|text| Error::Reply(text.into_owned())).map_or(Ok(reply), Err)
}

/// A cheap command that needs the right to read `key`. It replies with the key's TTL in milliseconds.
pub(crate) fn read_probe(key: &[u8]) -> Command {
    command!["PTTL", key]
}

/// Whether a reply says that the user's ACL doesn't allow the command's key.
pub(crate) fn is_key_denied(reply: &Frame) -> bool {
    reply.error().is_some_and(|text| ErrorKind::of(&text) == ErrorKind::AccessDenied)
}

/// Rewords an ACL error in the user's language. Other errors are returned unchanged.
pub(crate) fn explain(language: Language, error: Error) -> Error {
    if !error.is_denied() {
        return error;
    }
    let reply = error.message(language);
    Error::Input(tr!(language, "Your user may not do this. ({reply})", "当前用户无权执行此操作。（{reply}）"))
}

/// Accessors for replies of a known shape.
pub(crate) trait Reply {
    /// A string's bytes; empty for anything else.
    fn bytes(&self) -> &[u8];
    /// A string as text.
    fn text(&self) -> String;
    /// An integer that isn't negative.
    fn count(&self) -> Option<u64>;
    /// An array's elements; empty for anything else.
    fn items(&self) -> &[Frame];
    /// The value of a field in an array of names and values.
    fn field(&self, name: &str) -> &Frame;
}

impl Reply for Frame {
    fn bytes(&self) -> &[u8] {
        self.as_bytes().unwrap_or_default()
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    fn count(&self) -> Option<u64> {
        if let Frame::Integer(number) = self { u64::try_from(*number).ok() } else { None }
    }

    fn items(&self) -> &[Frame] {
        self.elements().unwrap_or_default()
    }

    fn field(&self, name: &str) -> &Frame {
        let pair = self.items().as_chunks::<2>().0.iter().find(|pair| pair[0].bytes() == name.as_bytes());
        pair.map_or(&Frame::Null, |pair| &pair[1])
    }
}
