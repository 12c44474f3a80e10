//! Executes the forms of the Keys view.
//!
//! An edit that depends on the stored value reads the value again under WATCH, compares it with what the user
//! saw, and writes in a transaction. An available database has no WATCH. The comparison is still made there,
//! but a change between the comparison and the write goes unnoticed. No edit changes a TTL unless that is its
//! purpose.

use super::address::Address;
use super::elements::{self, Element};
use super::summary;
use super::value::EDIT_BYTES_MAX;
use crate::error::Error;
use crate::language::Language;
use crate::session::{Command, Reply, Session, checked, command};
use crate::text::{self, NAME_BYTES_MAX};
use base::database::Kind;
use resp::{ErrorKind, Frame};
use serde::Deserialize;

/// How often a transaction is tried while other parts of its key change.
const ATTEMPTS_MAX: usize = 8;
/// The longest TTL, in seconds: a hundred years. The console checks the limit, because a failed EXPIRE
/// wouldn't roll its transaction back.
const TTL_SECONDS_MAX: u64 = 100 * 365 * 86_400;

/// A form's fields. A stream entry repeats `field` and `value`.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Input(Vec<(String, String)>);

/// The result of an edit.
pub(super) struct Outcome {
    /// The next page.
    pub(super) next: Address,
    pub(super) message: &'static str,
}

/// Why an edit is refused.
#[derive(Clone, Copy)]
enum Refusal {
    Changed,
    Busy,
    Gone,
    KeyExists,
    ElementExists,
    InvalidTtl,
    InvalidForm,
}

/// One submitted form.
struct Edit<'a> {
    language: Language,
    address: &'a Address,
    input: &'a Input,
    action: &'a str,
    key: Vec<u8>,
}

/// Executes a form that was submitted at `address`.
pub(super) async fn execute(
    session: &mut Session<'_>,
    address: &Address,
    input: &Input,
) -> Result<Outcome, Error> {
    let language = session.language;
    let action = input.get("action").unwrap_or_default();
    let key = match &address.key {
        _ if action == "create" => new_name(language, input)?,
        Some(name) => text::parse(language, name)?,
        None => return Err(Refusal::InvalidForm.error(language)),
    };
    let edit = Edit { language, address, input, action, key };
    let (next, message) = match action {
        "create" => {
            edit.transact(session).await?;
            (address.with_key(&edit.key), language.pick("Created.", "已创建。"))
        }
        "rename" => (address.with_key(&edit.rename(session).await?), language.pick("Renamed.", "已重命名。")),
        "delete" => {
            session.call(command!["UNLINK", edit.key]).await?;
            (address.list(), language.pick("Deleted.", "已删除。"))
        }
        "key-ttl" | "field-ttl" | "remove-key-ttl" | "remove-field-ttl" => {
            edit.change_ttl(session).await?;
            (address.clone(), language.pick("The TTL is updated.", "TTL 已更新。"))
        }
        "add" | "prepend" => {
            edit.add(session).await?;
            let at = if edit.kind()? == Kind::Stream { "" } else { &address.at };
            (address.page(at), language.pick("Added.", "已添加。"))
        }
        "save" => {
            edit.transact(session).await?;
            let next = if matches!(edit.kind()?, Kind::String | Kind::Json) {
                address.clone()
            } else {
                address.page(&address.at)
            };
            (next, language.pick("Saved.", "已保存。"))
        }
        "remove" => {
            edit.transact(session).await?;
            (address.page(&address.at), language.pick("Removed.", "已移除。"))
        }
        _ => return Err(Refusal::InvalidForm.error(language)),
    };
    Ok(Outcome { next, message })
}

impl Edit<'_> {
    /// Executes the commands of [`Self::plan`], provided that the key doesn't change meanwhile.
    async fn transact(&self, session: &mut Session<'_>) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let is_watched = match session.call(command!["WATCH", self.key]).await {
                Err(error) if error.is(ErrorKind::NeedsConsistency) => false,
                result => result.map(|_| true)?,
            };
            let mut commands = self.plan(session).await?;
            if !is_watched && commands.len() == 1 {
                return session.call(commands.remove(0)).await.map(drop);
            }
            // MULTI is sent before the pipeline: if MULTI is refused, the commands must not run.
            session.call(command!["MULTI"]).await?;
            commands.push(command!["EXEC"]);
            let mut results = Frame::Null;
            for reply in session.call_all(&commands).await? {
                results = checked(reply)?;
            }
            if let Frame::Array(results) = results {
                return results.into_iter().try_for_each(|result| checked(result).map(drop));
            }
        }
        self.refuse(Refusal::Busy)
    }

    /// Checks what is stored, and returns the commands that make the change.
    async fn plan(&self, session: &mut Session<'_>) -> Result<Vec<Command>, Error> {
        let (key, kind) = (&self.key, self.kind()?);
        let stored = summary::kind_named(&session.call(command!["TYPE", key]).await?.text());
        match (self.action, stored) {
            ("create", Some(_)) => self.refuse(Refusal::KeyExists),
            ("create", None) => {
                let expire = self.ttl_seconds()?.map(|seconds| command!["EXPIRE", key, seconds]);
                Ok([self.insertion()?].into_iter().chain(expire).collect())
            }
            (_, None) => self.refuse(Refusal::Gone),
            _ if stored != Some(kind) => self.refuse(Refusal::Changed),
            ("add", _) => {
                let name = if kind == Kind::Hash { self.field()? } else { self.value()? };
                self.require_absent(session, name).await?;
                Ok(vec![self.insertion()?])
            }
            _ if kind == Kind::Json => {
                self.require_seen(&text::digest(
                    session.call(elements::document_command(key)).await?.bytes(),
                ))?;
                Ok(vec![self.insertion()?])
            }
            _ if kind == Kind::String => {
                // This reads one byte more than an editor holds, so a longer value can't match the digest.
                let value = session.call(command!["GETRANGE", key, "0", EDIT_BYTES_MAX.to_string()]).await?;
                self.require_seen(&text::digest(value.bytes()))?;
                Ok(vec![command!["SET", key, self.value()?, "KEEPTTL"]])
            }
            _ => {
                let Some(element) = elements::read(session, kind, key, self.address).await? else {
                    return self.refuse(Refusal::Changed);
                };
                self.require_seen(&element.digest())?;
                if self.action == "remove" {
                    Ok(self.removal(&element))
                } else {
                    self.update(session, &element).await
                }
            }
        }
    }

    /// The command that stores a new string or element.
    fn insertion(&self) -> Result<Command, Error> {
        let key = &self.key;
        Ok(match self.kind()? {
            Kind::String => command!["SET", key, self.value()?],
            Kind::Hash => command!["HSET", key, self.field()?, self.value()?],
            Kind::List => command!["RPUSH", key, self.value()?],
            Kind::Set => command!["SADD", key, self.value()?],
            Kind::SortedSet => command!["ZADD", key, self.score()?, self.value()?],
            Kind::Stream => [command!["XADD", key, "*"], self.entry()?].concat(),
            Kind::Json => command!["JSON.SET", key, "$", self.value()?],
            Kind::Bloom => command!["BF.ADD", key, self.value()?],
        })
    }

    fn removal(&self, element: &Element) -> Vec<Command> {
        let key = &self.key;
        match element {
            Element::Field { name, .. } => vec![command!["HDEL", key, name]],
            // No command removes by index, so the item first gets a unique value, which LREM then removes.
            Element::Item { index, .. } => {
                let marker = format!("removed:{}", text::nonce());
                vec![command!["LSET", key, index.to_string(), marker], command!["LREM", key, "1", marker]]
            }
            Element::Member { name, score: None } => vec![command!["SREM", key, name]],
            Element::Member { name, .. } => vec![command!["ZREM", key, name]],
            Element::Entry { id, .. } => vec![command!["XDEL", key, id]],
        }
    }

    async fn update(&self, session: &mut Session<'_>, element: &Element) -> Result<Vec<Command>, Error> {
        let key = &self.key;
        let command = match element {
            Element::Field { name, .. } => {
                command!["HSETEX", key, "KEEPTTL", "FIELDS", "1", name, self.value()?]
            }
            Element::Item { index, .. } => command!["LSET", key, index.to_string(), self.value()?],
            Element::Member { name, .. } if self.input.get("value").is_none() => {
                command!["ZADD", key, self.score()?, name]
            }
            Element::Member { name, .. } if *name == self.value()? => self.insertion()?,
            Element::Member { .. } => {
                self.require_absent(session, self.value()?).await?;
                // Adding before removing keeps the key from becoming empty, which would drop its TTL.
                return Ok([vec![self.insertion()?], self.removal(element)].concat());
            }
            Element::Entry { .. } => return self.refuse(Refusal::InvalidForm),
        };
        Ok(vec![command])
    }

    /// Adds an element. Lists, streams and filters use no transaction, because they are often busy and an
    /// addition overwrites nothing.
    async fn add(&self, session: &mut Session<'_>) -> Result<(), Error> {
        let command = match self.kind()? {
            Kind::List if self.action == "prepend" => command!["LPUSHX", self.key, self.value()?],
            Kind::List => command!["RPUSHX", self.key, self.value()?],
            Kind::Stream => [command!["XADD", self.key, "NOMKSTREAM", "*"], self.entry()?].concat(),
            Kind::Bloom => command!["BF.INSERT", self.key, "NOCREATE", "ITEMS", self.value()?],
            Kind::String | Kind::Json => return self.refuse(Refusal::InvalidForm),
            _ => return self.transact(session).await,
        };
        match session.call(command).await? {
            Frame::Integer(0) | Frame::Null => self.refuse(Refusal::Gone),
            Frame::Array(results) => results.into_iter().try_for_each(|result| checked(result).map(drop)),
            _ => Ok(()),
        }
    }

    /// Renames the key, unless the new name exists. Returns the new name.
    async fn rename(&self, session: &mut Session<'_>) -> Result<Vec<u8>, Error> {
        let name = new_name(self.language, self.input)?;
        if name == self.key {
            return Ok(name);
        }
        let is_renamed = match session.call(command!["RENAMENX", self.key, name]).await {
            Err(error) if error.is(ErrorKind::NeedsConsistency) => {
                session.call(command!["EXISTS", name]).await?.count() == Some(0)
                    && session.call(command!["RENAME", self.key, name]).await.map(|_| true)?
            }
            result => result?.count() == Some(1),
        };
        if is_renamed { Ok(name) } else { self.refuse(Refusal::KeyExists) }
    }

    async fn change_ttl(&self, session: &mut Session<'_>) -> Result<(), Error> {
        let key = &self.key;
        let seconds = match self.action.starts_with("remove") {
            true => None,
            false => Some(self.ttl_seconds()?.ok_or(Refusal::InvalidTtl.error(self.language))?),
        };
        let is_gone = if self.action.ends_with("field-ttl") {
            let Some(Element::Field { name, .. }) =
                elements::read(session, Kind::Hash, key, self.address).await?
            else {
                return self.refuse(Refusal::Changed);
            };
            let command = match seconds {
                Some(seconds) => command!["HEXPIRE", key, seconds, "FIELDS", "1", name],
                None => command!["HPERSIST", key, "FIELDS", "1", name],
            };
            session.call(command).await?.items() == [Frame::Integer(-2)]
        } else if let Some(seconds) = seconds {
            session.call(command!["EXPIRE", key, seconds]).await?.count() == Some(0)
        } else {
            session.call(command!["PERSIST", key]).await?.count() == Some(0)
                && session.call(command!["EXISTS", key]).await?.count() == Some(0)
        };
        if is_gone { self.refuse(Refusal::Gone) } else { Ok(()) }
    }

    async fn require_absent(&self, session: &mut Session<'_>, name: Vec<u8>) -> Result<(), Error> {
        let element = elements::read_named(session, self.kind()?, &self.key, name).await?;
        element.map_or(Ok(()), |_| self.refuse(Refusal::ElementExists))
    }

    fn require_seen(&self, digest: &str) -> Result<(), Error> {
        if self.required("seen")? == digest { Ok(()) } else { self.refuse(Refusal::Changed) }
    }

    fn refuse<T>(&self, refusal: Refusal) -> Result<T, Error> {
        Err(refusal.error(self.language))
    }
}

/// The form's fields.
impl Edit<'_> {
    fn required(&self, name: &str) -> Result<&str, Error> {
        self.input.get(name).map_or_else(|| self.refuse(Refusal::InvalidForm), Ok)
    }

    fn kind(&self) -> Result<Kind, Error> {
        summary::kind_named(self.required("kind")?).map_or_else(|| self.refuse(Refusal::InvalidForm), Ok)
    }

    fn field(&self) -> Result<Vec<u8>, Error> {
        text::parse(self.language, self.required("field")?)
    }

    fn value(&self) -> Result<Vec<u8>, Error> {
        self.decode(self.required("value")?)
    }

    /// Decodes the text of a textarea. A textarea holds no CR, but a browser may send its line feeds as CRLF.
    fn decode(&self, value: &str) -> Result<Vec<u8>, Error> {
        let value = value.replace("\r\n", "\n");
        if self.input.get("escapes").is_some() {
            text::parse(self.language, &value)
        } else {
            Ok(value.into())
        }
    }

    /// The fields and values of a stream entry. Further pairs that were left blank are skipped.
    fn entry(&self) -> Result<Command, Error> {
        let mut words = Vec::new();
        for (field, value) in self.input.all("field").zip(self.input.all("value")) {
            if words.is_empty() || !field.is_empty() || !value.is_empty() {
                words.extend([text::parse(self.language, field)?, self.decode(value)?]);
            }
        }
        Ok(words)
    }

    /// The form's score. The console validates it, because a failed ZADD wouldn't stop the ZREM of its
    /// transaction.
    fn score(&self) -> Result<String, Error> {
        let text = self.required("score")?.trim();
        let is_valid = |score: &f64| score.is_finite() || text.to_lowercase().contains("inf");
        text.parse().ok().filter(is_valid).map(|score: f64| format!("{score:e}")).ok_or_else(|| {
            Error::Input(tr!(
                self.language,
                "The score must be a number, inf or -inf.",
                "分值必须是数字、inf 或 -inf。"
            ))
        })
    }

    /// The TTL as an argument, if one was entered.
    fn ttl_seconds(&self) -> Result<Option<String>, Error> {
        let (ttl, unit) = (self.required("ttl")?, self.required("unit")?);
        let seconds =
            ttl.parse::<u64>().ok().zip(unit.parse().ok()).and_then(|(ttl, unit)| ttl.checked_mul(unit));
        match seconds {
            _ if ttl.is_empty() => Ok(None),
            Some(seconds @ 1..=TTL_SECONDS_MAX) => Ok(Some(seconds.to_string())),
            _ => self.refuse(Refusal::InvalidTtl),
        }
    }
}

impl Input {
    fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |pair| pair.0 == name).map(|pair| pair.1.as_str())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }
}

fn new_name(language: Language, input: &Input) -> Result<Vec<u8>, Error> {
    let name = text::parse(language, input.get("name").ok_or(Refusal::InvalidForm.error(language))?)?;
    if name.len() > NAME_BYTES_MAX { Err(Error::Input(summary::name_too_long(language))) } else { Ok(name) }
}

impl Refusal {
    fn error(self, language: Language) -> Error {
        let (english, chinese) = match self {
            Self::Changed => (
                "This has changed since you opened it, so nothing was written. Copy your input, then reload.",
                "打开之后它已被修改，因此没有写入任何内容。请先复制你的输入，再刷新。",
            ),
            Self::Busy => (
                "Other clients keep changing this key, so nothing was written. Try again.",
                "其他客户端正在不断修改这个键，因此没有写入任何内容。请重试。",
            ),
            Self::Gone => (
                "The key has expired or was deleted, so nothing was written.",
                "这个键已过期或已被删除，因此没有写入任何内容。",
            ),
            Self::KeyExists => (
                "A key with this name exists. Choose another name, or delete that key first.",
                "已有同名的键。请换一个键名，或先删除那个键。",
            ),
            Self::ElementExists => (
                "This field or member exists already. Open it to change it.",
                "这个字段或成员已经存在。如需修改，请打开它。",
            ),
            Self::InvalidTtl => (
                "The TTL must be a whole number, from 1 second to 100 years.",
                "TTL 必须是整数，范围为 1 秒到 100 年。",
            ),
            Self::InvalidForm => ("The form is incomplete. Reload the page.", "表单不完整，请刷新页面。"),
        };
        Error::Input(language.pick(english, chinese).into())
    }
}
