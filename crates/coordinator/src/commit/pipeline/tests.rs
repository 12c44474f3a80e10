//! How a pipeline groups its requests, and how it is divided.

use super::*;
use crate::commit::contention::CONTENDED_ROUNDS;
use base::{DatabaseId, MappingEpoch};
use env::api::ClientId;
use env::request::ConnectionId;
use shard::op::Args;

/// A request of a test.
#[derive(Clone, Copy)]
enum Sent {
    /// A SET on this shard.
    Write(u32),
    /// A GET on this shard.
    Read(u32),
    /// A script on this database.
    Script(u64),
    /// An EXEC with a SET on each of these shards.
    Exec(u32, u32),
}

use Sent::*;

fn invocation(database: u64, command: &'static str) -> Invocation<'static> {
    let args = Args::from_iter(command.split(' ').map(str::as_bytes));
    Invocation {
        spec: command::lookup(args[0]).expect("the command exists"),
        database: DatabaseId(database),
        target: None,
        epoch: MappingEpoch::FIRST,
        protocol: Protocol::Resp2,
        dialect: command::Dialect::Redis7,
        args,
    }
}

/// A pipeline whose tickets number the requests from 0.
fn pipeline(requests: &[Sent]) -> Pipeline {
    let (mut pipeline, set) = (Pipeline::default(), invocation(1, "set key value"));
    for (sequence, request) in (0..).zip(requests) {
        let ticket = ReplyTicket::new(ConnectionId::new(0), ClientId(1), sequence, Time::ZERO);
        match *request {
            Write(shard) => pipeline.push(ticket, false, GroupId(shard), &set),
            Read(shard) => pipeline.push(ticket, false, GroupId(shard), &invocation(1, "get key")),
            Script(database) => {
                pipeline.push(ticket, true, OPTIMISTIC, &invocation(database, "eval return 0"))
            }
            Exec(one, other) => {
                let queued = |_| {
                    Queued::OnKeys(Merged {
                        spec: set.spec,
                        protocol: set.protocol,
                        parts: 1,
                        merge: Merge::Same,
                    })
                };
                let parts = [one, other].map(|group| (GroupId(group), set.clone()));
                pipeline.push_exec(ticket, false, parts.iter().map(queued).collect(), &parts);
            }
        }
    }
    pipeline
}

/// The numbers of each piece's requests.
fn numbers(pieces: &[Pipeline]) -> Vec<Vec<u64>> {
    pieces.iter().map(|piece| piece.tickets().map(|(ticket, _)| ticket.sequence()).collect()).collect()
}

#[test]
fn parts_are_counted_by_target_with_the_optimistic_ones_first() {
    let mixed = pipeline(&[Write(3), Exec(1, 3), Script(1), Read(3)]);
    let shard = |id| Target::Shard(GroupId(id));
    assert_eq!(mixed.targets[..], [(Target::Optimistic, 1), (shard(1), 1), (shard(3), 3)]);
    assert_eq!(Vec::from_iter(mixed.shards()), [(GroupId(1), 1), (GroupId(3), 3)]);
    assert_eq!((mixed.len(), mixed.part_count()), (4, 5));
}

#[test]
fn a_pipeline_with_a_script_has_no_only_shard() {
    assert_eq!(pipeline(&[Write(2), Read(2)]).only_shard(), Some(GroupId(2)));
    assert_eq!(pipeline(&[Write(2), Script(1)]).only_shard(), None);
    assert_eq!(pipeline(&[Script(1), Script(1)]).only_shard(), None);
}

#[test]
fn scripts_are_divided_from_commands_and_from_scripts_on_other_databases() {
    let pieces = pipeline(&[Write(1), Exec(1, 2), Script(1), Script(1), Script(2), Read(2)]).divide_by_kind();
    assert_eq!(numbers(&pieces), [&[0, 1][..], &[2, 3], &[4], &[5]]);
    assert_eq!(Vec::from_iter(pieces.iter().map(Pipeline::has_optimistic)), [false, true, true, false]);
    assert_eq!(pieces[3].only_shard(), Some(GroupId(2)));
}

#[test]
fn a_contended_write_gets_a_piece_on_its_own_shard() {
    let requests = [Write(1), Write(2), Write(3), Read(3), Write(1)];
    let pieces = pipeline(&requests).divide_at(&[false, false, true, false, false]);
    assert_eq!(numbers(&pieces), [&[0, 1][..], &[2, 3], &[4]]);
    assert_eq!(pieces[1].only_shard(), Some(GroupId(3)));
}

#[test]
fn a_contended_pipeline_stays_whole_if_dividing_it_would_not_help() {
    let across_shards = pipeline(&[Write(1), Exec(1, 2)]).divide_at(&[false, true, false]);
    assert_eq!(numbers(&across_shards), [[0, 1]]);
    let count_pieces = |shards: usize| {
        pipeline(&Vec::from_iter((1..=shards as u32).map(Write))).divide_at(&vec![true; shards]).len()
    };
    assert_eq!([CONTENDED_ROUNDS - 1, CONTENDED_ROUNDS].map(count_pieces), [CONTENDED_ROUNDS - 1, 1]);
}

#[test]
fn taking_parts_never_cuts_an_exec() {
    let mut rest = pipeline(&[Write(1), Exec(1, 2), Write(2)]);
    let (first, second) = (rest.take_parts(2), rest.take_parts(2));
    assert_eq!(numbers(&[first, second, rest]), [[0], [1], [2]]);
}

#[test]
fn an_error_and_its_reply_stop_a_pipeline_alike() {
    use RequestError::*;
    let code = |error: RequestError| error.to_string().split(' ').next().map(str::to_string);
    for (error, following) in [
        (Unknown, Some("TRYAGAIN")),
        (LeaderChanged, Some("TRYAGAIN")),
        (Swapped, Some("TRYAGAIN")),
        (MemoryBusy, Some("TRYAGAIN")),
        (NoQuorum(GroupId(1)), Some("NOQUORUM")),
        (OutOfMemory, None),
    ] {
        assert_eq!(
            [error_stops_pipeline(&error), stops_pipeline(&error.to_resp())],
            [following.is_some(); 2],
            "{error}"
        );
        if following.is_some() {
            assert_eq!(code(error_following(&error)).as_deref(), following);
            assert_eq!(error_following(&error).is_repeated(), error.is_repeated());
            assert_eq!(error_behind(&error.to_resp()), error_following(&error));
        }
    }
}
