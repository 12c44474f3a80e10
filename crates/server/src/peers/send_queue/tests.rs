use super::{CONGESTED_BYTES, FLOW_BYTES_MAX, FRAGMENT_BYTES, SendQueue, WRITE_BYTES_MAX, Written};
use crate::frame::{BYTES_MAX, FrameReader};
use base::codec::{Decode, Decoder, Encode};
use base::{GroupId, NodeId, SessionId, Time};
use bytes::Bytes;
use node::wire::{ForwardReply, ForwardResult, PeerMessage};
use std::io;

const HEARTBEAT: PeerMessage = PeerMessage::Ping(Time::ZERO);

fn reply(group: u32, id: u64, bytes: usize) -> PeerMessage {
    let session = SessionId { node: NodeId(1), incarnation: 1 };
    let pattern: Vec<u8> = (0..251).map(|byte| byte ^ id as u8).collect();
    let result = ForwardResult::Done(Bytes::from(pattern.repeat(bytes.div_ceil(251))).slice(..bytes));
    PeerMessage::Reply(ForwardReply { group: GroupId(group), session, id, result })
}

fn frame_of(messages: &[&PeerMessage]) -> Bytes {
    messages.iter().map(|message| message.to_bytes()).collect::<Vec<_>>().concat().into()
}

/// A queue, and the reader at the other end of its connection.
struct Connection {
    queue: SendQueue,
    reader: FrameReader,
}

impl Connection {
    fn new(accepts_fragments: bool) -> Self {
        Self {
            queue: SendQueue { accepts_fragments, ..SendQueue::default() },
            reader: FrameReader::new(BYTES_MAX),
        }
    }

    /// Writes once to a socket with this much room, and returns the messages that are complete.
    async fn transmit(&mut self, room: usize) -> (Written, Vec<PeerMessage>) {
        let mut sent = Vec::new();
        let written = self.queue.write(&mut Vec::new(), |slices| {
            let count = slices[0].len().min(room - sent.len());
            sent.extend_from_slice(&slices[0][..count]);
            if count == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(count) }
        });
        let (mut rest, mut messages) = (&sent[..], Vec::new());
        while self.reader.fill(&mut rest).await.expect("it can be read") {
            while let Some(frame) = self.reader.next_frame().expect("the frames are valid") {
                let mut decoder = Decoder::new(frame);
                while !decoder.is_empty() {
                    messages.push(PeerMessage::decode(&mut decoder).expect("a whole message"));
                }
            }
        }
        (written.expect("the socket is fine"), messages)
    }

    async fn drain(&mut self) -> Vec<PeerMessage> {
        let mut messages = Vec::new();
        while self.queue.bytes() > 0 {
            messages.extend(self.transmit(100_003).await.1);
        }
        messages
    }
}

#[tokio::test]
async fn a_link_is_drained_once_it_has_sent_its_backlog_though_more_has_come() {
    let mut connection = Connection::new(true);
    assert!(connection.queue.push(frame_of(&[&reply(1, 1, 1 << 20)])));
    assert!(!connection.queue.take_drained());
    connection.queue.await_drain();
    assert!(connection.queue.push(frame_of(&[&reply(1, 2, 1 << 20)])));
    connection.transmit(1 << 20).await;
    assert!(!connection.queue.take_drained());
    connection.transmit(1000).await;
    assert_eq!([(); 2].map(|_| connection.queue.take_drained()), [true, false]);
    connection.drain().await;
    connection.queue.await_drain();
    assert!(connection.queue.take_drained());
}

#[tokio::test]
async fn heartbeats_and_other_shards_overtake_a_large_message_but_its_own_shard_does_not() {
    let (large, behind, other) = (reply(1, 1, 4 << 20), reply(1, 2, 10), reply(2, 3, 10));
    let mut connection = Connection::new(true);
    assert!(connection.queue.push(frame_of(&[&large])));
    assert_eq!(connection.transmit(1000).await, (Written::SocketFull, Vec::new()));
    assert!(connection.queue.push(frame_of(&[&behind, &other, &HEARTBEAT])));
    assert_eq!(connection.transmit(FRAGMENT_BYTES).await.1, [HEARTBEAT, other]);
    assert!(connection.drain().await == [large, behind]);
}

#[tokio::test]
async fn the_fragments_of_several_messages_take_turns() {
    let messages = [reply(1, 1, 3 << 20), reply(2, 2, 1 << 20), reply(3, 3, (2 << 20) + 1)];
    let mut connection = Connection::new(true);
    messages.iter().for_each(|message| assert!(connection.queue.push(frame_of(&[message]))));
    assert!(connection.drain().await.iter().eq([&messages[1], &messages[2], &messages[0]]));
}

#[tokio::test]
async fn a_peer_that_accepts_no_fragments_gets_heartbeats_between_whole_messages() {
    let (first, second) = (reply(1, 1, 1 << 20), reply(1, 2, 1 << 20));
    let mut connection = Connection::new(false);
    assert!(connection.queue.push(frame_of(&[&first])) && connection.queue.push(frame_of(&[&second])));
    connection.transmit(1000).await;
    assert!(connection.queue.push(frame_of(&[&HEARTBEAT])));
    assert!(connection.drain().await == [first, HEARTBEAT, second]);
}

#[tokio::test]
async fn a_link_that_keeps_up_keeps_the_order_of_all_messages() {
    let messages = [reply(2, 1, 10), HEARTBEAT, reply(1, 2, 10)];
    let mut connection = Connection::new(true);
    assert!(connection.queue.push(frame_of(&messages.each_ref())));
    assert_eq!(connection.transmit(usize::MAX).await, (Written::All, messages.into()));
}

#[tokio::test]
async fn one_write_is_limited_however_fast_the_peer_reads() {
    let mut connection = Connection::new(true);
    assert!(connection.queue.push(frame_of(&[&reply(1, 1, 2 * WRITE_BYTES_MAX)])));
    assert_eq!(connection.transmit(usize::MAX).await, (Written::Part, Vec::new()));
}

#[test]
fn only_a_congested_flow_drops_messages() {
    let (mut queue, frame) = (SendQueue::default(), frame_of(&[&reply(1, 1, FLOW_BYTES_MAX)]));
    let accepted = (0..100).take_while(|_| queue.push(frame.clone())).count();
    assert_eq!(accepted, CONGESTED_BYTES / FLOW_BYTES_MAX);
    assert!(queue.push(frame_of(&[&HEARTBEAT, &reply(2, 2, 10)])));
}
