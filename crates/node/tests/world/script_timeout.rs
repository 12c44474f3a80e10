//! A script's execution counts against `script-timeout`, and its waiting against `request-timeout`.

use crate::common::{Connection, World, assert_replies, receive, request};
use base::Duration;
use node::Input;

/// Too long for the engine's thread.
const LONG: &str = "for i = 1, 3000000 do end return redis.call('INCR', KEYS[1])";

/// Starts a script, whose worker then takes until `finish`.
fn start(world: &mut World) -> (Connection, Connection) {
    let (client, other) = (world.connect(1), world.connect(1));
    world.member(1).held_operations = Some(Vec::new());
    world.send(client, &request(&["EVAL", LONG, "1", "n"]));
    (client, other)
}

fn finish(world: &mut World) {
    for input in world.member(1).held_operations.take().unwrap_or_default() {
        world.inject(1, input);
    }
}

#[test]
fn a_script_may_execute_for_longer_than_the_request_timeout() {
    let mut world = World::cluster(3);
    let (client, _) = start(&mut world);
    world.run_for(Duration::from_secs(20));
    assert_eq!(world.take(client), "");
    finish(&mut world);
    assert_eq!(receive(&mut world, client), ":1\r\n");
}

#[test]
fn script_timeout_ends_it_without_effect() {
    let mut world = World::single();
    let (client, other) = start(&mut world);
    assert_replies(&mut world, other, &[("CONFIG SET script-timeout 8000", "+OK")]);
    world.run_for(Duration::from_millis(7_900));
    assert_eq!(world.take(client), "");
    assert!(receive(&mut world, client).ends_with("(script-timeout)\r\n"));
    finish(&mut world);
    assert_replies(&mut world, other, &[("EXISTS n", ":0")]);
}

#[test]
fn a_script_that_outlasts_its_locks_gives_up_after_three_attempts() {
    let mut world = World::single();
    let (client, other) = start(&mut world);
    for seconds in [1, 5, 13] {
        world.run_for(Duration::from_secs(seconds));
        assert!(world.call(other, "INCR n").starts_with(':'));
        assert_eq!(world.take(client), "");
        let held = world.member(1).held_operations.replace(Vec::new());
        held.into_iter().flatten().for_each(|input| world.inject(1, input));
    }
    let reply = receive(&mut world, client);
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
}

#[test]
fn a_drain_ends_a_long_script_without_effect() {
    let mut world = World::cluster(3);
    let (client, _) = start(&mut world);
    world.run_for(Duration::from_secs(6));
    world.inject(1, Input::Shutdown);
    assert!(receive(&mut world, client).starts_with("-TRYAGAIN not executed"));
    finish(&mut world);
    let other = world.connect(2);
    assert_replies(&mut world, other, &[("EXISTS n", ":0")]);
}
