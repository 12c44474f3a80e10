//! One command line's connection, and the command that is in progress on it.

use super::attempts::Attempts;
use super::prompt::Prompt;
use crate::connection::Connection;
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::trace::Trace;
use command::Spec;
use command::spec::{Flags, Group};
use futures_util::FutureExt;
use resp::{Frame, Limits, Progress, Reader};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long one request waits for a reply.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for further messages after the first message.
const MESSAGE_LINGER: Duration = Duration::from_millis(100);
/// How many messages one request returns.
const MESSAGES_MAX: usize = 200;
/// The pause after an attempt of a blocking write that has found nothing.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);

/// A connection that outlives its requests.
pub(super) struct Session {
    connection: Connection,
    /// Whether the user may run DEBUG. It is checked in advance, because a refusal inside MULTI would abort
    /// the transaction.
    may_trace: bool,
    prompt: Prompt,
    /// The command whose reply is awaited.
    pending: Option<Pending>,
    /// The blocking write that the next request attempts again.
    postponed: Option<Pending>,
    has_ended: bool,
}

/// A command in progress.
struct Pending {
    name: &'static str,
    args: Vec<Vec<u8>>,
    is_traced: bool,
    /// The attempts that are sent instead of `args`, if the command is a blocking write.
    attempts: Option<Attempts>,
}

/// A reply or a message.
pub(super) struct Output {
    pub(super) reply: Frame,
    pub(super) trace: Option<Trace>,
}

impl From<Frame> for Output {
    fn from(reply: Frame) -> Self {
        Self { reply, trace: None }
    }
}

impl Session {
    /// Opens a session whose commands go to the database of `prompt`.
    pub(super) async fn open(mut connection: Connection, prompt: Prompt) -> Result<Self, Error> {
        let may_trace = match connection.call(&["DEBUG", "JOURNEY"]).await {
            Err(error) if error.is_denied() => false,
            Ok(_) | Err(Error::Reply(_)) => true,
            Err(error) => return Err(error),
        };
        Ok(Self { connection, may_trace, prompt, pending: None, postponed: None, has_ended: false })
    }

    /// The error for a command whose session is gone.
    pub(super) fn closed(language: Language) -> Error {
        Error::Input(tr!(
            language,
            "Not executed: the connection was closed. The next command starts a new one in the same database, outside MULTI and without WATCH.",
            "未执行：连接已关闭。下一条命令将使用新的连接，数据库不变，但不在 MULTI 中，也没有 WATCH。"
        ))
    }

    pub(super) fn prompt(&self) -> &Prompt {
        &self.prompt
    }

    /// Whether the user has quit, or has stopped a command.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Executes a line. `spare` is another connection of the same user. After an error, the session must be
    /// closed.
    pub(super) async fn run(
        &mut self,
        language: Language,
        line: &str,
        spare: &mut Connection,
    ) -> Result<Vec<Output>, Error> {
        let mut outputs = Vec::new();
        // A closed connection is detected before sending, so that the user learns that nothing was executed.
        while let Some(received) = self.connection.receive().now_or_never() {
            outputs.push(received.map_err(|_| Self::closed(language))?.into());
        }
        if self.prompt.is_waiting {
            return Err(Self::closed(language));
        }
        match self.prepare(language, line, spare, &mut outputs).await {
            Ok(pending) => {
                self.prompt.has_failed = false;
                self.send(pending).await?;
                outputs.extend(self.wait().await?);
            }
            Err(Error::Input(text) | Error::Reply(text)) => outputs.push(self.refuse(text)),
            Err(_) => return Err(Self::closed(language)),
        }
        Ok(outputs)
    }

    /// The output for a line that isn't executed, for this reason.
    pub(super) fn refuse(&mut self, reason: String) -> Output {
        self.prompt.has_failed = true;
        Frame::Error(reason.into_bytes()).into()
    }

    /// Returns the replies that arrive within [`POLL_TIMEOUT`], or the outcome of one attempt of a blocking
    /// write.
    pub(super) async fn wait(&mut self) -> Result<Vec<Output>, Error> {
        if let Some(postponed) = self.postponed.take() {
            self.send(postponed).await?;
        }
        let (mut outputs, mut deadline) = (Vec::new(), Instant::now() + POLL_TIMEOUT);
        while self.prompt.is_waiting && self.postponed.is_none() {
            // An attempt must not outlast its request, or a Stop could discard the element that it pops.
            let frame = if self.pending.as_ref().is_some_and(|pending| pending.attempts.is_some()) {
                self.connection.receive_in_time().await?
            } else if outputs.len() < MESSAGES_MAX
                && let Ok(frame) = timeout_at(deadline, self.connection.receive()).await
            {
                frame?
            } else {
                break;
            };
            let is_push = matches!(frame, Frame::Push(_));
            match self.pending.take_if(|pending| !is_push || is_stream(pending.name)) {
                // DEBUG JOURNEY has refused the command, without executing it.
                Some(pending) if pending.is_traced && frame.error().is_some() => {
                    self.send(Pending { is_traced: false, ..pending }).await?;
                }
                Some(pending) => outputs.extend(self.finish(pending, frame)),
                None => {
                    outputs.push(frame.into());
                    deadline = deadline.min(Instant::now() + MESSAGE_LINGER);
                }
            }
        }
        if self.postponed.is_some() {
            // The pause comes before the response, so that the next attempt directly follows a request.
            sleep(ATTEMPT_INTERVAL).await;
        }
        Ok(outputs)
    }

    /// Ends the session. Returns the replies and messages that have already arrived.
    pub(super) fn stop(&mut self) -> Vec<Output> {
        self.has_ended = true;
        let mut outputs = Vec::new();
        while outputs.len() < MESSAGES_MAX
            && let Some(Ok(frame)) = self.connection.receive().now_or_never()
        {
            outputs.extend(match self.pending.take_if(|_| !matches!(frame, Frame::Push(_))) {
                Some(pending) => self.finish(pending, frame),
                None => Some(frame.into()),
            });
        }
        outputs
    }

    /// Parses a line, and makes sure that its command will reach the database that the user expects. Messages
    /// that arrive meanwhile are added to `outputs`.
    async fn prepare(
        &mut self,
        language: Language,
        line: &str,
        spare: &mut Connection,
        outputs: &mut Vec<Output>,
    ) -> Result<Pending, Error> {
        let args = parse(language, line).map_err(Error::Input)?;
        let spec = spec_of(&args);
        let name = spec.map_or("", |spec| spec.name);
        match (self.prompt.is_in_multi(), name == "select") {
            (false, false) => self.select_again(language, outputs).await?,
            // Try the SELECT on `spare` first: in MULTI it would fail only at EXEC, and later commands would
            // still run.
            (true, true) => drop(spare.call(&args).await?),
            _ => {}
        }
        let has_route = spec.is_some_and(|spec| spec.group != Group::Connection && !is_stream(name));
        let is_queued = self.prompt.is_in_multi() && name != "exec";
        let is_traced = self.may_trace && has_route && !is_queued && !matches!(name, "debug" | "multi");
        let attempts = spec.filter(|_| !is_queued).and_then(|spec| Attempts::of(spec, &borrowed(&args)));
        Ok(Pending { name, args, is_traced, attempts })
    }

    /// Selects the prompt's database. The connection may be new, and SWAPDB may have moved a database's name.
    async fn select_again(&mut self, language: Language, outputs: &mut Vec<Output>) -> Result<(), Error> {
        let Some(database) = &self.prompt.database else { return Ok(()) };
        self.connection.send(&[b"SELECT", &database[..]]).await?;
        let reply = loop {
            match self.connection.receive_in_time().await? {
                message @ Frame::Push(_) => outputs.push(message.into()),
                reply => break reply,
            }
        };
        let (Some(why), name) = (reply.error(), format::escaped(database)) else { return Ok(()) };
        Err(Error::Input(tr!(
            language,
            "Not executed: database {name} can't be selected any more ({why}). SELECT another one.",
            "未执行：无法再选择数据库 {name}（{why}）。请用 SELECT 选择其他数据库。"
        )))
    }

    async fn send(&mut self, pending: Pending) -> Result<(), Error> {
        let prefix: &[&[u8]] = if pending.is_traced { &[b"DEBUG", b"JOURNEY"] } else { &[] };
        let args = pending.attempts.as_ref().map_or(&pending.args, |attempts| &attempts.args);
        self.connection.send(&[prefix, &borrowed(args)].concat()).await?;
        self.prompt.is_waiting = true;
        self.pending = Some(pending);
        Ok(())
    }

    /// Handles the reply to a command. An attempt that has found nothing has no output, and is repeated.
    fn finish(&mut self, pending: Pending, frame: Frame) -> Option<Output> {
        let (reply, trace) = match Trace::parse(&frame).filter(|_| pending.is_traced) {
            Some((reply, trace)) => (reply, Some(trace)),
            None => (frame, None),
        };
        let may_repeat = pending.attempts.as_ref().is_some_and(|attempts| !attempts.has_timed_out());
        if may_repeat && matches!(reply, Frame::Null | Frame::NullArray) {
            self.postponed = Some(pending);
            return None;
        }
        self.prompt.handle_reply(pending.name, &pending.args, &reply);
        self.has_ended |= pending.name == "quit";
        let has_run = reply.error().is_none() && !self.prompt.is_in_multi();
        self.prompt.is_waiting = has_run && is_stream(pending.name) && !pending.name.contains("unsub");
        Some(Output { reply, trace })
    }
}

/// Whether a command's replies are messages, of which there may be several.
fn is_stream(name: &str) -> bool {
    name.ends_with("subscribe") || name == "monitor"
}

/// Whether the session tracks a command's effect or its blocking, so that a DEBUG JOURNEY which the user has
/// typed before it must be removed.
fn is_followed(spec: &Spec) -> bool {
    spec.name == "select" || spec.group == Group::Transactions || spec.flags.has(Flags::BLOCKING)
}

fn spec_of(args: &[Vec<u8>]) -> Option<&'static Spec> {
    command::resolve(&borrowed(args)).ok()
}

fn borrowed(args: &[Vec<u8>]) -> Vec<&[u8]> {
    args.iter().map(Vec::as_slice).collect()
}

/// Splits a line with redis-cli's quoting rules, and refuses what a command line can't do.
fn parse(language: Language, line: &str) -> Result<Vec<Vec<u8>>, String> {
    // The space keeps a leading `*` from being read as RESP.
    let input = format!(" {}\n", line.replace(['\r', '\n'], " ")).into_bytes();
    let mut reader = Reader::new(Limits { inline_bytes_max: usize::MAX, ..Limits::default() });
    let args: Vec<Vec<u8>> = match reader.next(&input) {
        Ok(Progress::Command { .. }) => reader.args(&input).map(<[u8]>::to_vec).collect(),
        _ => Vec::new(),
    };
    let words: Vec<String> =
        args.iter().take(8).map(|arg| String::from_utf8_lossy(arg).to_lowercase()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let traced = words.strip_prefix(&["debug", "journey"]).filter(|traced| !traced.is_empty());
    match traced.unwrap_or(&words) {
        [] => Err(tr!(
            language,
            "Not executed: a quote isn't closed, or has no space after it.",
            "未执行：引号没有闭合，或其后缺少空格。"
        )),
        // These commands would change the user without the page's knowledge, and bypass the rate limit on
        // passwords.
        ["auth" | "reset", ..] | ["hello", _, _, ..] => Err(tr!(
            language,
            "Not executed: to change the user, log out and in again.",
            "未执行：如需更换用户，请退出后重新登录。"
        )),
        ["sync" | "psync", ..] => Err(tr!(
            language,
            "Not executed: the console can't be a replica. Use sihai export.",
            "未执行：控制台不能充当副本，请使用 sihai export。"
        )),
        // Without a reply to each command, the prompt couldn't follow the connection's state.
        ["client", "reply", "off" | "skip"] => Err(tr!(
            language,
            "Not executed: the command line needs a reply to each command.",
            "未执行：命令行需要每条命令都有回复。"
        )),
        _ if traced.is_some() && spec_of(&args[2..]).is_some_and(is_followed) => Ok(args[2..].to_vec()),
        _ => Ok(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_quoted_as_in_redis_cli() {
        let args = parse(Language::English, r#"*1 "a b\x00" '四海' """#).expect("it is well formed");
        assert_eq!(args, [b"*1".as_slice(), b"a b\0", "四海".as_bytes(), b""]);
    }

    #[test]
    fn open_quotes_and_changes_of_user_are_refused() {
        for line in [
            "SET a \"b",
            "",
            "AUTH secret",
            "debug JOURNEY auth a b",
            "HELLO 3 AUTH a b",
            "RESET",
            "client reply off",
        ] {
            assert!(parse(Language::English, line).is_err(), "{line}");
        }
        assert!(["HELLO 3", "DEBUG JOURNEY"].iter().all(|line| parse(Language::English, line).is_ok()));
    }
}
