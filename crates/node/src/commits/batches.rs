//! Group commit for transactions over several shards: those that come to a gateway while another is under way go together, as one
//! transaction in which each shard carries out their commands in the order in which they came. So they share a round, an entry and a lock,
//! and those that want the same key don't wait for each other. (`docs/decisions/0020-batches-of-transactions.md`.)
//!
//! What it must never do: let one fail for another's sake. Only those go together that depend on the same nodes and have no condition; and a
//! batch that is refused, or held up, is taken apart once it is sure not to be executed.

use super::one_phase::Parts;
use super::{After, Committed, Way};
use crate::clients::Ticket;
use crate::locking::{Manner, part_that_changes};
use crate::meta::BATCHES_VERSION;
use crate::node::Node;
use crate::op::{Invocation, Op, Transaction, begin_transaction, decode_op, encode_invocation};
use crate::returning::Returning;
use crate::split::Split;
use base::{Duration, GroupId, Time};
use command::{Place, Spec};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use twophase::gateway::Input;

/// A batch takes no more once its commands are this long, and none that is longer by itself: others wait for what it locks.
const BYTES_MAX: usize = 128 << 10;
/// A batch waits for those before it for so long at most.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// A batch that is under way for so long is taken apart, unless it turns out to be committed.
const PATIENCE: Duration = Duration::from_millis(100);

/// The majorities that a transaction needs, in order; each is named by the first shard with its voters.
type Quorums = SmallVec<[GroupId; 2]>;

/// The batches of a gateway.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    /// Those that haven't left, the oldest first.
    open: Vec<Open>,
    /// When those have left that are under way, by their commits.
    left: BTreeMap<u64, Time>,
    /// Those of the last one, whom the next ones wait for.
    returning: Returning,
    /// The number of the last that was opened.
    last: u64,
    /// Before this every transaction goes by itself: something is in the way, and would hold up the next batch as well.
    apart_until: Time,
}

#[derive(Debug)]
struct Open {
    number: u64,
    quorums: Quorums,
    since: Time,
    bytes: usize,
    members: Vec<Member>,
}

/// A client's transaction, or its command over several shards.
#[derive(Debug)]
pub(crate) struct Member {
    after: After,
    since: Time,
    /// In order of the shards.
    shares: Vec<Share>,
    /// Their commands, as they are logged.
    commands: Vec<u8>,
}

/// What one shard has to do for a member.
#[derive(Debug)]
struct Share {
    group: GroupId,
    /// How many commands.
    count: usize,
    /// Where they lie among the member's.
    bytes: Range<usize>,
}

impl Batches {
    /// When those that are open leave at the latest.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let first = self.open.first()?;
        let latest = first.since + LINGER_MAX;
        Some(match self.returning.until() {
            _ if first.bytes >= BYTES_MAX => first.since,
            _ if !self.left.is_empty() => latest,
            Some(until) => until.min(latest),
            None => first.since,
        })
    }

    /// How many are in those that are open.
    fn waiting(&self) -> usize {
        self.open.iter().map(|open| open.members.len()).sum()
    }

    /// A commit is over and has answered so many, if it was a batch that has left.
    fn ended(&mut self, now: Time, id: u64, answered: usize) {
        if let Some(left) = self.left.remove(&id) {
            let answered = if self.left.is_empty() { answered } else { 0 };
            self.returning.answered(now, now.since(left), answered, self.waiting());
        }
    }

    /// Which of the open ones takes a transaction that needs these majorities.
    fn place_for(&self, quorums: &Quorums) -> Option<usize> {
        self.open.iter().position(|open| open.quorums == *quorums && open.bytes < BYTES_MAX)
    }

    /// Answers the number of the batch that has taken it.
    fn add(&mut self, now: Time, quorums: Quorums, member: Member) -> u64 {
        let place = self.place_for(&quorums).unwrap_or_else(|| {
            self.last += 1;
            self.open.push(Open { number: self.last, quorums, since: now, bytes: 0, members: Vec::new() });
            self.open.len() - 1
        });
        let open = &mut self.open[place];
        open.bytes += member.commands.len();
        open.members.push(member);
        open.number
    }
}

impl Member {
    fn new(after: After, since: Time, shards: usize, bytes: usize) -> Self {
        Self { after, since, shares: Vec::with_capacity(shards), commands: Vec::with_capacity(bytes) }
    }

    /// Adds what the next shard has to do.
    fn add(&mut self, group: GroupId, commands: &[Invocation<'_>]) {
        let start = self.commands.len();
        commands.iter().for_each(|invocation| encode_invocation(&mut self.commands, invocation));
        self.shares.push(Share { group, count: commands.len(), bytes: start..self.commands.len() });
    }

    fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.shares.iter().map(|share| share.group)
    }
}

/// What each shard has to do for all these, one after the other.
fn parts_of(members: &[Member]) -> Parts {
    let shares = || members.iter().flat_map(|member| member.shares.iter().map(move |share| (member, share)));
    // By group.
    let mut sizes = vec![(0, 0); shares().map(|(_, share)| share.group.0 as usize + 1).max().unwrap_or(0)];
    for (_, share) in shares() {
        let (count, bytes) = &mut sizes[share.group.0 as usize];
        (*count, *bytes) = (*count + share.count, *bytes + share.bytes.len());
    }
    let begin = |(count, bytes)| if count == 0 { Vec::new() } else { begin_transaction(count, bytes) };
    let mut parts: Vec<Vec<u8>> = sizes.into_iter().map(begin).collect();
    for (member, share) in shares() {
        parts[share.group.0 as usize].extend_from_slice(&member.commands[share.bytes.clone()]);
    }
    (0..).map(GroupId).zip(parts).filter(|(_, part)| !part.is_empty()).collect()
}

impl Node {
    /// Has the shards carry out a client's transaction, in a batch if that can be.
    pub(crate) fn commit_in_batch(&mut self, ticket: Ticket, parts: BTreeMap<GroupId, Transaction<'_>>) {
        let (after, since) = (After::Exec(ticket), ticket.since());
        let commands = || parts.values().flat_map(|part| &part.commands);
        let is_plain = parts.values().all(|part| part.watched.is_empty() && part.effects.is_none())
            && commands().all(|command| command.spec.place == Place::Keys)
            && commands().any(|command| command.spec.is_write());
        let bytes = commands().map(|command| bytes_of(&command.words)).sum();
        let quorums = is_plain.then(|| self.quorums_for_batch(parts.keys().copied(), bytes, since));
        let Some(quorums) = quorums.flatten() else {
            return self.commit_by_protocol(after, since, Manner::Each, parts);
        };
        let mut member = Member::new(after, since, parts.len(), 2 * bytes);
        parts.iter().for_each(|(group, part)| member.add(*group, &part.commands));
        self.commits.batches.add(self.hub.now, quorums, member);
    }

    /// The same for a command that its keys split. If it goes in a batch, that one's number is answered.
    pub(super) fn split_in_batch(
        &mut self,
        after: After,
        since: Time,
        whole: &Invocation<'_>,
        split: &Split<'_>,
    ) -> Option<u64> {
        let (is_plain, bytes) = (Split::only_changes(whole.spec, &whole.words), bytes_of(&whole.words));
        let Some(quorums) = is_plain.then(|| self.quorums_for_batch(split.groups(), bytes, since)).flatten()
        else {
            let mut parts = BTreeMap::new();
            split.add_to(whole, &mut parts);
            self.commit_by_protocol(after, since, Split::manner(whole.spec), parts);
            return None;
        };
        let mut member = Member::new(after, since, split.groups().count(), 2 * bytes);
        split.parts(whole).for_each(|(group, part)| member.add(group, &[part]));
        Some(self.commits.batches.add(self.hub.now, quorums, member))
    }

    /// Whether a command over several shards, which came at `since`, goes into this very batch if it is taken now.
    pub(crate) fn joins_batch(&self, number: u64, since: Time, spec: &Spec, words: &[&[u8]]) -> bool {
        let batches = &self.commits.batches;
        let groups = spec.keys(words).into_iter().map(|key| self.view.slots.group_of_key(key));
        Split::only_changes(spec, words)
            && (self.quorums_for_batch(groups, bytes_of(words), since))
                .and_then(|quorums| batches.place_for(&quorums))
                .is_some_and(|place| batches.open[place].number == number)
    }

    /// The majorities of these shards; nothing if a transaction on them with so many bytes of arguments is to go by itself.
    fn quorums_for_batch(
        &self,
        groups: impl Iterator<Item = GroupId>,
        bytes: usize,
        since: Time,
    ) -> Option<Quorums> {
        let now = self.hub.now;
        // A batch has as much time as the oldest in it; and who looks at a journey wants to see one.
        if now < self.commits.batches.apart_until
            || now.since(since) > PATIENCE
            || self.hub.cluster_version < BATCHES_VERSION
            || self.hub.journeys.is_on()
            || bytes > BYTES_MAX
        {
            return None;
        }
        let mut quorums = Quorums::new();
        for group in groups {
            let is_led = self.hub.leaders.get(group.0 as usize)?.missing_since.is_none();
            let quorum = self.view.quorums.get(group.0 as usize).filter(|_| is_led)?;
            if let Err(place) = quorums.binary_search(quorum) {
                quorums.insert(place, *quorum);
            }
        }
        Some(quorums)
    }

    /// Lets the open batches leave, if it is time.
    pub(crate) fn send_batches(&mut self) {
        let now = self.hub.now;
        let batches = &mut self.commits.batches;
        batches.returning.count(now, batches.waiting());
        if batches.deadline().is_none_or(|at| at > now) {
            return;
        }
        batches.returning.forget();
        for open in std::mem::take(&mut batches.open) {
            let id = self.send_together(open.members, VecDeque::new());
            if self.commits.under_way.contains_key(&id) {
                self.commits.batches.left.insert(id, now);
            }
        }
    }

    /// Begins one transaction of these; `behind` follow one by one when it is over. Answers the commit's number.
    fn send_together(&mut self, members: Vec<Member>, behind: VecDeque<Member>) -> u64 {
        let since = members.iter().map(|member| member.since).min().unwrap_or(self.hub.now);
        let parts = parts_of(&members);
        if self.may_commit_in_one_phase(&parts) {
            let id = self.begin_commit(After::Batch { members, behind }, since, parts.len());
            self.commit_in_one_phase(id, &parts);
            return id;
        }
        let manner = if members.len() > 1 { Manner::Batch } else { Manner::Each };
        let parts = parts.iter().map(|(group, part)| match decode_op(&mut &part[..]) {
            Ok(Op::Transaction(part)) => (*group, part_that_changes(manner, part)),
            _ => unreachable!("the parts were written here"),
        });
        let parts = parts.collect();
        self.begin_protocol(After::Batch { members, behind }, since, Way::Change, parts)
    }

    /// Has batches that are held up come to an outcome: most of those in them may have nothing to do with what is in the way.
    pub(crate) fn tend_batches(&mut self) {
        let now = self.hub.now;
        while let Some(first) = self.commits.batches.left.first_entry()
            && now.since(*first.get()) >= PATIENCE
        {
            let (ticket, _) = first.remove_entry();
            let after = self.commits.under_way.get(&ticket).map(|commit| &commit.after);
            if matches!(after, Some(After::Batch { members, .. }) if members.len() > 1) {
                self.step_gateway(Input::Settle { ticket });
            }
        }
    }

    /// Tells everybody in a batch what came of it; if it is sure not to be executed, each is tried by itself.
    pub(super) fn batch_committed(
        &mut self,
        id: u64,
        members: Vec<Member>,
        mut behind: VecDeque<Member>,
        committed: Committed,
    ) {
        let is_taken_apart =
            members.len() > 1 && committed.as_ref().is_err_and(|error| !crate::lanes::is_unknown(error));
        self.commits.batches.ended(self.hub.now, id, if is_taken_apart { 0 } else { members.len() });
        if is_taken_apart {
            return self.take_apart(members);
        }
        let since = if committed.is_ok() { self.hub.now } else { members[0].since };
        let mut replies = super::replies_of(&committed);
        for Member { after, shares, .. } in members {
            let counts = shares.iter().map(|share| (share.group, share.count));
            let own = replies.as_mut().map(|all| all.as_mut().map(|all| all.take(counts)));
            self.answer_committed(after, own.map_err(|error| *error));
        }
        while let Some(mut next) = behind.pop_front() {
            // As for whatever waits on a connection, time counts from the last thing that was done for it.
            next.since = next.since.max(since);
            // Looked at here, or thousands that are refused at once would each call this anew.
            match self.refusal_to_begin(next.groups(), next.since) {
                Some(error) => self.tell_committed(id, next.after, Err(error)),
                None => {
                    self.send_together(vec![next], behind);
                    return;
                }
            }
        }
    }

    /// Those of one connection go one after the other.
    fn take_apart(&mut self, members: Vec<Member>) {
        base::mark!("a_batch_is_taken_apart");
        self.commits.batches.apart_until = self.hub.now + PATIENCE * 10;
        let mut by_client = BTreeMap::<_, VecDeque<Member>>::new();
        for member in members {
            by_client.entry(self.client_after(&member.after)).or_default().push_back(member);
        }
        for mut behind in by_client.into_values() {
            let first = behind.pop_front();
            self.send_together(first.into_iter().collect(), behind);
        }
    }
}

/// How long a command's arguments are together.
fn bytes_of(words: &[&[u8]]) -> usize {
    words[1..].iter().map(|word| word.len()).sum()
}
