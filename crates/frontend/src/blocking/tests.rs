//! Tests of blocking commands. The tests give the results of the attempts in place of a shard.

use crate::databases::own_invocation;
use crate::testing::{CLIENT, Fixture, parse};
use base::{DatabaseId, GroupId, MappingEpoch};
use bytes::Bytes;
use resp::Protocol;
use shard::errors::RequestError;
use shard::nil::{NIL_REPLY, QUEUED_REPLY};

const POPPED: &str = "*2\r\n$1\r\nk\r\n$1\r\nv\r\n";

/// A node whose client has sent a BLPOP with a timeout of one second. The command has the id 1.
fn with_pop_in_flight() -> Fixture {
    let (mut node, connection) = Fixture::new();
    let (spec, args) = parse("blpop k 1");
    let pop = own_invocation(spec, (DatabaseId::default(), MappingEpoch::ANY), Protocol::Resp3, &args);
    assert!(node.frontend().blocking().block(connection, &[GroupId::META], false, &pop));
    node
}

#[test]
fn a_pop_without_data_waits_until_its_timeout() {
    let mut node = with_pop_in_flight();
    node.frontend().blocking().handle_attempt_result(1, Ok(Bytes::from_static(NIL_REPLY)));
    node.advance_ms(999);
    node.frontend().blocking().tick();
    assert_eq!((node.state.blocked.waiting(), node.take_output()), (1, "".into()));
    node.advance_ms(1);
    node.frontend().blocking().tick();
    assert_eq!((node.state.blocked.waiting(), node.take_output()), (0, "_".into()));
}

#[test]
fn a_pop_that_never_saw_its_keys_empty_ends_with_an_error_and_not_with_nil() {
    for result in [Err(RequestError::Locked), Ok(Bytes::from_static(QUEUED_REPLY))] {
        let mut node = with_pop_in_flight();
        node.frontend().blocking().handle_attempt_result(1, result);
        node.advance_ms(1000 + node.env.config().request_timeout.as_millis() as u64);
        node.frontend().blocking().tick();
        assert!(node.take_output().starts_with("-TRYAGAIN not executed"));
    }
}

#[test]
fn an_unblocked_client_still_gets_the_data_of_its_attempt_in_flight() {
    let mut node = with_pop_in_flight();
    node.frontend().blocking().unblock(CLIENT, Some("-UNBLOCKED\r\n".into()));
    assert_eq!(node.take_output(), "");
    node.frontend().blocking().handle_attempt_result(1, Ok(POPPED.into()));
    assert_eq!(node.take_output(), "*2 $1 k $1 v");
    assert!(!node.state.blocked.has_writes_in_flight());
}

#[test]
fn an_element_popped_for_a_closed_connection_is_requeued() {
    let mut node = with_pop_in_flight();
    node.frontend().handle_client_closed(CLIENT);
    node.frontend().blocking().handle_attempt_result(1, Ok(POPPED.into()));
    assert!(node.state.blocked.has_writes_in_flight());
    node.frontend().blocking().handle_requeue_reply(2, Ok(":1\r\n".into()));
    assert!(!node.state.blocked.has_writes_in_flight());
}
