//! The connected clients: what each has set on its connection, and its replies in the order of its commands.
//!
//! Commands may finish out of order (they overlap over shards); replies never leave so. Every command that can't be
//! answered at once gets a `Ticket` for its place in the client's queue.

use crate::api::ClientId;
use crate::machine::WallClock;
use crate::timings::Timings;
use crate::transactions::Gathering;
use crate::users::Access;
use base::{DatabaseIndex, GroupId, Time};
use command::Spec;
use resp::Protocol;
use resp::request::Reader;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Replies leave.
mod output;
/// Replies of several parts.
mod parts;

/// Small replies wait in the queue without an allocation of their own.
type Waiting = SmallVec<[u8; 24]>;

/// The longest name of an error that is counted by itself, and how many such names there may be.
const ERROR_NAME_MAX: usize = 32;
const ERROR_NAMES_MAX: usize = 128;

/// The place of a command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    slot: u32,
    client: ClientId,
    sequence: u64,
    since: Time,
}

impl Ticket {
    /// Where its client is, or was.
    pub(crate) fn slot(&self) -> u32 {
        self.slot
    }

    /// When the command came; nothing that is tried for it may take longer than the request timeout from then on.
    pub fn since(&self) -> Time {
        self.since
    }

    /// Whose command it is.
    pub fn client(&self) -> ClientId {
        self.client
    }
}

/// One reply to come, or one that came before its turn.
#[derive(Debug)]
enum Place {
    Waiting {
        /// What was asked.
        spec: &'static Spec,
        group: Option<GroupId>,
        /// Whether the client wants no answer to this command (CLIENT REPLY).
        muted: bool,
        /// What follows the answer: changes of what it may tell.
        behind: Vec<u8>,
        /// Whether the client keeps what it learns here (CLIENT TRACKING), or what is pushed to it must come behind.
        kept: bool,
        /// Whether what comes behind it is the same reply's.
        joined: bool,
    },
    Ready {
        reply: Waiting,
        /// As above.
        kept: bool,
        /// As above.
        joined: bool,
    },
}

/// One connection.
#[derive(Debug)]
pub struct Client {
    /// Its name to the driver.
    pub id: ClientId,
    /// Where it comes from.
    pub address: String,
    /// Whether that is another machine.
    pub is_stranger: bool,
    /// When it connected.
    pub since: Time,
    /// When it last sent a command.
    pub last_command_at: Time,
    /// The command it sent last, for CLIENT LIST.
    pub last_command: &'static str,
    /// The protocol it asked for.
    pub protocol: Protocol,
    /// The database it selected.
    pub database: DatabaseIndex,
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME and LIB-VER.
    pub library: (Vec<u8>, Vec<u8>),
    /// Whether it may do more than authenticate.
    pub authenticated: bool,
    /// Who it is, or would be if it authenticated no further.
    pub user: Arc<Access>,
    /// Whether it may do whatever it asks for: it is authenticated, as a user without bounds.
    pub trusted: bool,
    /// CLIENT REPLY OFF or SKIP.
    pub reply_mode: ReplyMode,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH, which is only shown.
    pub no_touch: bool,
    /// Set when the connection ends after its last reply; nothing more is read.
    pub closing: bool,
    /// It sends no more: the connection ends once all that it has sent is answered.
    finished: bool,
    /// Nothing is parsed until a read that asks a majority has been answered: what comes after it must not overtake it.
    pub held: bool,
    /// What keeps the order of all its commands under way, if it isn't their shards: the next one goes there, too, or waits.
    pub batch: Option<Batch>,
    /// Parsing stopped because too many commands wait, or too long ones, or too much output.
    pub stopped: bool,
    /// How long the commands are together that were taken since all before them were answered.
    pub pending_bytes: usize,
    /// Received and not yet parsed.
    pub input: Vec<u8>,
    /// When what is being parsed came, or the last command was done that it had to wait for.
    pub arrived: Time,
    /// Parses it.
    pub reader: Reader,
    /// Bytes that the driver could not yet hand to the socket.
    pub backlog: usize,
    /// How long a reply is on its way that is longer by itself than what may wait.
    long_bytes: usize,
    /// Commands received.
    pub commands: u64,
    /// What it has said in REPLCONF.
    pub replica: ReplicaWishes,
    /// How many bytes its command is that asks for a description of clients, while it is answered.
    pub asking: usize,
    /// The command that is being taken.
    pub current: &'static Spec,
    /// What has become of it.
    pub fate: Fate,
    /// Whether it listens to channels, for the limits of its output.
    pub listens: bool,
    /// Since when more output waits than its soft limit.
    soft_since: Option<Time>,
    /// What it has on its way to EXEC.
    pub transaction: Gathering,
    output: Vec<u8>,
    /// What is pushed to it while that is kept apart.
    aside: Option<Vec<u8>>,
    /// A reply is being put together: nothing leaves before it is whole.
    assembling: bool,
    queue: VecDeque<Place>,
    /// How long the replies in it are together.
    early_bytes: usize,
    /// The sequence of the first place in the queue.
    first: u64,
    /// How many places in the queue are of answers that the client keeps.
    kept: u32,
    /// How many commands wait at each group.
    at_groups: SmallVec<[(GroupId, u32); 4]>,
    dirty: bool,
}

/// Commands of one connection that concern several shards, and are under way together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Batch {
    /// They are in the batch of transactions with this number.
    Transactions(u64),
    /// They are scripts, which take turns.
    Scripts,
}

/// What has become of a command that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Nothing yet.
    Open,
    /// It is answered, perhaps with an error.
    Answered {
        /// Whether it was one.
        failed: bool,
    },
    /// It will be answered later.
    Pending,
}

/// What a client that asks for everything, as a replica does, can do and wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaWishes {
    /// It finds the end of data whose length isn't announced.
    pub finds_end: bool,
    /// It wants no changes after the data.
    pub data_only: bool,
    /// The port at which others find it, if it has said one.
    pub port: Option<u16>,
    /// The version of the file.
    pub version: Option<u16>,
}

/// Which replies a client wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but this command's.
    SkipThis,
    /// All but the next command's.
    SkipNext,
}

impl Client {
    fn new(id: ClientId, address: String, now: Time, user: Arc<Access>, reader: Reader) -> Self {
        let authenticated = user.user().is_open();
        Self {
            id,
            address,
            is_stranger: false,
            since: now,
            last_command_at: now,
            last_command: "NULL",
            protocol: Protocol::Resp2,
            database: DatabaseIndex(0),
            name: Vec::new(),
            library: (Vec::new(), Vec::new()),
            authenticated,
            trusted: authenticated && user.is_unrestricted(),
            user,
            reply_mode: ReplyMode::On,
            no_evict: false,
            no_touch: false,
            closing: false,
            finished: false,
            held: false,
            batch: None,
            stopped: false,
            pending_bytes: 0,
            input: Vec::new(),
            arrived: now,
            reader,
            backlog: 0,
            long_bytes: 0,
            commands: 0,
            replica: ReplicaWishes::default(),
            asking: 0,
            current: &command::table::COMMANDS[0],
            fate: Fate::Open,
            listens: false,
            soft_since: None,
            transaction: Gathering::default(),
            output: Vec::new(),
            aside: None,
            assembling: false,
            queue: VecDeque::new(),
            early_bytes: 0,
            first: 0,
            kept: 0,
            at_groups: SmallVec::new(),
            dirty: false,
        }
    }

    /// How many commands wait for their reply.
    pub fn pending(&self) -> usize {
        self.queue.len()
    }

    /// Whether a command of this client waits at `group`.
    #[inline]
    pub fn waits_at(&self, group: GroupId) -> bool {
        !self.queue.is_empty() && self.at_groups.iter().any(|(at, count)| *at == group && *count > 0)
    }

    /// How many answers that the client keeps have not left yet.
    pub fn kept_under_way(&self) -> u32 {
        self.kept
    }

    /// How large its output has room to become without asking for more.
    pub fn output_room(&self) -> usize {
        self.output.capacity()
    }

    /// What it holds in memory.
    pub fn memory_bytes(&self) -> usize {
        let waiting: usize = self.queue.iter().map(Place::bytes).sum();
        size_of::<Self>()
            + self.input.capacity()
            + self.asking
            + self.transaction.bytes()
            + waiting
            + self.output_room()
            + self.backlog
    }

    /// Bytes of replies that have not left.
    pub fn output_bytes(&self) -> usize {
        self.output.len() + self.backlog
    }

    /// The same, and of replies that are there before their turn.
    pub(crate) fn owed_bytes(&self) -> usize {
        self.output_bytes() + self.early_bytes
    }

    /// Whether it has said that it sends nothing more.
    pub fn has_finished(&self) -> bool {
        self.finished
    }

    /// Whether nothing more will be sent to it.
    fn is_done(&self) -> bool {
        // What is held or stopped has perhaps more to parse; of anything else, only half a command can be left.
        let parsed = self.finished && !self.held && !self.stopped;
        self.queue.is_empty() && (self.closing || parsed)
    }

    fn arrive(&mut self, group: GroupId) {
        match self.at_groups.iter_mut().find(|(at, _)| *at == group) {
            Some((_, count)) => *count += 1,
            None => self.at_groups.push((group, 1)),
        }
    }

    fn leave(&mut self, group: GroupId) {
        if let Some((_, count)) = self.at_groups.iter_mut().find(|(at, _)| *at == group) {
            *count -= 1;
        }
    }
}

/// All connections. They lie in slots, so that a ticket finds its client without a search; boxed, so that one more client never moves thousands.
#[derive(Debug, Default)]
pub struct Clients {
    slots: Vec<Option<Box<Client>>>,
    free: Vec<u32>,
    by_id: BTreeMap<ClientId, u32>,
    dirty: Vec<u32>,
    /// Clients whose parsing stopped and may go on.
    resumable: Vec<u32>,
    spare: Vec<u8>,
    /// Errors answered, by first word.
    pub errors: BTreeMap<String, u64>,
    /// How often commands were called and how long they took.
    pub timings: Timings,
    /// The present input's time.
    pub now: Time,
    /// Wall time by it.
    pub clock: WallClock,
    /// Clients with more output than their soft limit.
    over_soft: BTreeSet<u32>,
}

impl Clients {
    /// Takes a connection in; answers its slot.
    pub fn connect(
        &mut self,
        id: ClientId,
        address: String,
        now: Time,
        user: Arc<Access>,
        reader: Reader,
    ) -> u32 {
        let client = Client::new(id, address, now, user, reader);
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(client.into());
                slot
            }
            None => {
                self.slots.push(Some(client.into()));
                self.slots.len() as u32 - 1
            }
        };
        self.by_id.insert(id, slot);
        slot
    }

    /// Forgets a connection; replies that still come for it go nowhere.
    pub fn close(&mut self, id: ClientId) -> bool {
        let Some(slot) = self.by_id.remove(&id) else { return false };
        self.slots[slot as usize] = None;
        self.free.push(slot);
        true
    }

    /// A client sends no more.
    pub fn finish(&mut self, id: ClientId) {
        let Some(slot) = self.slot(id) else { return };
        if let Some(client) = self.get(slot) {
            client.finished = true;
        }
        self.touch(slot);
    }

    /// Takes nothing more from a client before it is answered, if that is so.
    pub fn hold_if(&mut self, slot: u32, holds: bool) {
        if let Some(client) = self.get(slot) {
            client.held |= holds;
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Where a client is.
    pub fn slot(&self, id: ClientId) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    /// Where a client is that isn't being hung up on.
    pub fn open_slot(&self, id: ClientId) -> Option<u32> {
        let slot = self.slot(id)?;
        let client = self.slots.get(slot as usize)?.as_deref()?;
        (!client.closing).then_some(slot)
    }

    /// The client in a slot.
    pub fn get(&mut self, slot: u32) -> Option<&mut Client> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// The client whose command it is, if it is still there.
    pub fn of(&mut self, ticket: Ticket) -> Option<&mut Client> {
        self.get(ticket.slot).filter(|client| client.id == ticket.client)
    }

    /// All of them, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        self.by_id.values().filter_map(|slot| self.slots[*slot as usize].as_deref())
    }

    /// A place in the client's queue for a command that is answered later, by `group` if it is known.
    pub fn ticket(&mut self, slot: u32, group: Option<GroupId>) -> Ticket {
        let client = self.slots[slot as usize].as_deref_mut().expect("the client is connected");
        if let Some(group) = group {
            client.arrive(group);
        }
        let muted = client.reply_mode != ReplyMode::On;
        client.fate = Fate::Pending;
        let spec = client.current;
        client.queue.push_back(Place::Waiting {
            spec,
            group,
            muted,
            behind: Vec::new(),
            kept: false,
            joined: false,
        });
        Ticket {
            slot,
            client: client.id,
            sequence: client.first + client.queue.len() as u64 - 1,
            since: client.arrived,
        }
    }

    /// Answers a command at once: in its turn, behind what still waits.
    #[inline]
    pub fn answer_now(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        if client.queue.is_empty() {
            let before = client.output.len();
            write(&mut client.output);
            note_answer(&mut client.fate, &client.output[before..]);
            count_error(&mut self.errors, &client.output[before..]);
            if client.reply_mode != ReplyMode::On {
                client.output.truncate(before);
            }
            mark_dirty(&mut self.dirty, client, slot);
        } else {
            self.spare.clear();
            write(&mut self.spare);
            note_answer(&mut client.fate, &self.spare);
            count_error(&mut self.errors, &self.spare);
            if client.reply_mode != ReplyMode::On {
                self.spare.clear();
            }
            client.push_ready(&self.spare, false);
        }
    }

    /// Answers a command that waited; its client may have gone.
    pub fn answer(&mut self, ticket: Ticket, reply: &[u8]) {
        let Some(client) = self.slots[ticket.slot as usize].as_deref_mut() else { return };
        if client.id != ticket.client || ticket.sequence < client.first {
            return;
        }
        let at = (ticket.sequence - client.first) as usize;
        let Some(place) = client.queue.get_mut(at) else { return };
        let Place::Waiting { spec, group, muted, behind, kept, joined } = place else { return };
        let (spec, group, kept, joined, behind) = (*spec, *group, *kept, *joined, std::mem::take(behind));
        let (clock, now) = (&self.clock, self.now);
        // Who waits for something to come wanted to wait.
        let waited = spec.flags.has(command::Flags::BLOCKING);
        let took = if waited { base::Duration::ZERO } else { now.since(ticket.since) };
        let failed = reply.first() == Some(&b'-');
        self.timings.note_call(spec, took, failed, || clock.read(now));
        count_error(&mut self.errors, reply);
        let reply = if *muted { b"" } else { reply };
        if at == 0 && !joined {
            client.queue.pop_front();
            client.first += 1;
            client.kept -= u32::from(kept);
            client.output.extend_from_slice(reply);
            client.output.extend_from_slice(&behind);
            client.send_ready();
            mark_dirty(&mut self.dirty, client, ticket.slot);
        } else {
            let mut reply = Waiting::from_slice(reply);
            reply.extend_from_slice(&behind);
            client.early_bytes += reply.len();
            *place = Place::Ready { reply, kept, joined };
            if matches!(client.queue.front(), Some(Place::Ready { .. })) {
                client.send_ready();
                mark_dirty(&mut self.dirty, client, ticket.slot);
            }
        }
        if let Some(group) = group {
            client.leave(group);
        }
        if client.held && !failed {
            // What waits behind it has waited for something that was done, and has all its time before it.
            client.arrived = now;
        }
        if client.held || client.stopped {
            self.resumable.push(ticket.slot);
        }
    }

    /// Bytes for a client that answer no command, in their place among the replies that have left.
    pub fn push(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        write(client.aside.as_mut().unwrap_or(&mut client.output));
        mark_dirty(&mut self.dirty, client, slot);
    }

    /// What the command that was taken last is answered, its client keeps.
    pub fn keep_answer(&mut self, slot: u32) {
        let Some(client) = self.get(slot) else { return };
        if let Some(last) = client.queue.back_mut().filter(|last| !last.is_kept()) {
            last.set_kept(true);
            client.kept += 1;
        }
    }

    /// As [`Clients::push`], but behind the answers under way that the client keeps: so it never takes for newer what is older.
    pub fn push_behind_kept(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let waits = |client: &&mut Client| client.kept > 0 && client.aside.is_none();
        let Some(client) = self.get(slot).filter(waits) else { return self.push(slot, write) };
        let mut more = Vec::new();
        write(&mut more);
        if let Some(place) = client.queue.iter_mut().rev().find(|place| place.is_kept()) {
            client.early_bytes += place.append(&more);
        }
    }

    /// A command has been taken: CLIENT REPLY SKIP concerns the one after it.
    pub fn command_done(&mut self, slot: u32) {
        if let Some(client) = self.slots[slot as usize].as_deref_mut() {
            client.reply_mode = match client.reply_mode {
                ReplyMode::SkipNext => ReplyMode::SkipThis,
                ReplyMode::SkipThis => ReplyMode::On,
                mode => mode,
            };
        }
    }

    /// Something about a client's output or end has changed.
    pub fn touch(&mut self, slot: u32) {
        if let Some(client) = self.slots[slot as usize].as_deref_mut() {
            mark_dirty(&mut self.dirty, client, slot);
        }
    }

    /// How much of what was sent to a client still waits in the driver.
    pub fn backlog(&mut self, slot: u32, bytes: usize) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        client.backlog = bytes;
        if client.stopped {
            self.resumable.push(slot);
        }
        mark_dirty(&mut self.dirty, client, slot);
    }

    /// Clients whose parsing stopped and may go on now, each once.
    pub fn take_resumable(&mut self) -> Vec<u32> {
        let mut slots = std::mem::take(&mut self.resumable);
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    /// Whether some client may go on once the driver has said how much of its output still waits.
    pub fn has_resumable(&self) -> bool {
        !self.resumable.is_empty()
    }

    /// A client whose command was held up may go on.
    pub fn resume(&mut self, slot: u32) {
        self.resumable.push(slot);
    }
}

/// What was answered to a command at once; one that is answered later has its own time.
#[inline]
fn note_answer(fate: &mut Fate, reply: &[u8]) {
    if *fate != Fate::Pending {
        *fate = Fate::Answered { failed: reply.first() == Some(&b'-') };
    }
}

/// The first word of a reply that is an error. Scripts answer what they like: what is no error's name counts as ERR.
#[inline]
pub(crate) fn error_name(reply: &[u8]) -> Option<&str> {
    let word = reply.strip_prefix(b"-")?.split(u8::is_ascii_whitespace).next()?;
    let is_name =
        word.len() <= ERROR_NAME_MAX && word.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    Some(std::str::from_utf8(word).ok().filter(|_| is_name).unwrap_or("ERR"))
}

/// Counts an error reply by its name.
#[inline]
pub(crate) fn count_error(errors: &mut BTreeMap<String, u64>, reply: &[u8]) {
    if let Some(name) = error_name(reply) {
        add_errors(errors, name, 1);
    }
}

/// Counts so many errors of one name; one name too many counts as ERR.
pub(crate) fn add_errors(errors: &mut BTreeMap<String, u64>, name: &str, count: u64) {
    let has_room = errors.len() < ERROR_NAMES_MAX || errors.contains_key(name);
    *errors.entry(if has_room { name } else { "ERR" }.to_string()).or_default() += count;
}

fn mark_dirty(dirty: &mut Vec<u32>, client: &mut Client, slot: u32) {
    if !client.dirty {
        client.dirty = true;
        dirty.push(slot);
    }
}
