//! The `Context` that a handler runs on, and `run`, which calls the handler and writes its error reply.

use crate::Dialect;
use crate::error::{Error, NilReply};
use crate::spec::Spec;
use base::DatabaseId;
use base::database::{Database, EventClass, Kind};
use base::meter::Meter;
use resp::Writer;

/// Size limit of replies that a count argument alone can inflate, such as HRANDFIELD with a negative count.
pub const REPLY_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Rejects a reply that is larger than [`REPLY_BYTES_MAX`], or that has exceeded the command's memory
/// allowance.
pub(crate) fn check_length(bytes: usize, meter: Meter<'_>) -> Result<(), Error> {
    if bytes > REPLY_BYTES_MAX { Err(Error::ReplyTooLong) } else { Ok(meter.check()?) }
}

/// A command handler. It either writes exactly one reply, or fails without having written or changed
/// anything.
///
/// A handler charges [`Context::meter`] for the memory of any allocation that its arguments don't limit,
/// before it allocates. A write makes all its charges before its first change. [`run`] charges the reply of a
/// read, but a write must charge the stored data that it returns.
pub type Execute = fn(&mut Context<'_>) -> Result<(), Error>;

/// All inputs and outputs of a handler. The handler is a deterministic function of these.
pub struct Context<'a> {
    /// The database, at a fixed point in time.
    pub db: &'a mut dyn Database,
    /// The id of that database, for commands that copy within it.
    pub database: DatabaseId,
    /// The destination database of COPY … DB or MOVE, which the gateway resolves from [`Spec::target`].
    /// `None` if the command names no database, or the selected one.
    pub target: Option<DatabaseId>,
    /// The arguments, starting with the command's name. [`resolve`](crate::resolve) has checked the arity.
    pub args: &'a [&'a [u8]],
    /// The dialect of the arguments, which selects the revision of the command's behaviour.
    pub dialect: Dialect,
    /// The output for the reply.
    pub reply: Writer<'a>,
    /// Keeps the command within its memory allowance.
    pub meter: Meter<'a>,
    /// The seed of the command's random choices. The seed is logged with the command.
    pub seed: u64,
    /// True on a retry after blocking. Keys of the wrong type then count as empty instead of raising
    /// WRONGTYPE.
    pub has_waited: bool,
    /// True if a script called the command. SORT then orders an otherwise unordered result.
    pub in_script: bool,
    /// True in an available database, whose replicas accept writes independently and merge them. Rewriting an
    /// existing value then counts as a change, because it wins over a concurrent delete.
    pub is_available: bool,
}

impl<'a> Context<'a> {
    /// The context of a command that isn't logged: in the latest dialect, with seed 0, no target and no
    /// meter, in a consistent database. A logged command must run in the dialect of its entry.
    pub fn new(
        db: &'a mut dyn Database,
        database: DatabaseId,
        args: &'a [&'a [u8]],
        reply: Writer<'a>,
    ) -> Self {
        let dialect = Dialect::LATEST;
        Self {
            db,
            database,
            target: None,
            args,
            dialect,
            reply,
            meter: Meter::NONE,
            seed: 0,
            has_waited: false,
            in_script: false,
            is_available: false,
        }
    }

    /// Whether the request may use the features that `dialect` has added.
    pub(crate) fn has(&self, dialect: Dialect) -> bool {
        self.dialect >= dialect
    }

    /// Emits the keyspace event for a removal from `key`, followed by `del` if that emptied the key.
    pub(crate) fn notify_removal(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.db.notify(class, event, key);
        self.notify_if_emptied(key);
    }

    /// Emits `del` if a removal has emptied `key`.
    pub(crate) fn notify_if_emptied(&mut self, key: &[u8]) {
        if self.db.kind(key).is_none() {
            self.db.notify(EventClass::Generic, "del", key);
        }
    }

    /// Emits the keyspace event for a change of these fields of the hash that the command names.
    pub(crate) fn notify_hash<'b>(
        &mut self,
        event: &'static str,
        fields: impl IntoIterator<Item = &'b [u8]>,
    ) {
        self.db.notify(EventClass::Hash, event, self.args[1]);
        if self.dialect.has_detailed_events() {
            self.db.notify_fields(event, self.args[1], &fields.into_iter().collect::<Vec<_>>());
        }
    }

    /// The type of the value that is about to be replaced, if `notify_overwrite` needs it.
    #[inline]
    pub(crate) fn overwritten_kind(&self, key: &[u8]) -> Option<Kind> {
        self.dialect.has_detailed_events().then(|| self.db.kind(key)).flatten()
    }

    /// Emits the events for replacing a value of type `before`. Emits nothing if `before` is `None`.
    #[inline]
    pub(crate) fn notify_overwrite(&mut self, key: &[u8], before: Option<Kind>) {
        if before.is_some() {
            self.db.notify(EventClass::Overwritten, "overwritten", key);
            if self.db.kind(key) != before {
                self.db.notify(EventClass::TypeChanged, "type_changed", key);
            }
        }
    }
}

/// Runs a command found by [`resolve`](crate::resolve) and writes its reply or its error. The result says
/// whether the command succeeded.
pub fn run(spec: &Spec, context: &mut Context<'_>) -> Result<(), Error> {
    let Some(execute) = spec.execute else {
        let error = Error::Other("ERR this command isn't answered by a shard");
        context.reply.error(&error);
        return Err(error);
    };
    let start = context.reply.position();
    let result = if context.meter.is_on() { run_metered(spec, execute, context) } else { execute(context) };
    result.inspect_err(|error| {
        context.reply.truncate(start);
        match error {
            // Write the reply for a caller that can't block. A caller that can block checks the returned
            // error.
            Error::WouldBlock(NilReply::Null) => context.reply.null(),
            Error::WouldBlock(NilReply::NullArray) => context.reply.null_array(),
            error => context.reply.error(error),
        }
    })
}

/// Calls a handler that has a memory allowance. The handler's working memory is released when it ends, so
/// each command of a pipeline has the whole allowance.
fn run_metered(spec: &Spec, execute: Execute, context: &mut Context<'_>) -> Result<(), Error> {
    let (meter, work_bytes) = (context.meter, context.meter.work_bytes());
    let result = if spec.is_write() {
        if context.is_available {
            meter.count_merged_elements();
        }
        execute(context)
    } else {
        context.reply.set_meter(meter);
        let result = execute(context).and_then(|()| Ok(meter.check()?));
        context.reply.set_meter(Meter::NONE);
        result
    };
    meter.release_work_to(work_bytes);
    result
}
