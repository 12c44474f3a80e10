//! Jobs whose function, input or surroundings are at fault.

use super::{INCR, KEYS, count, field, fill, load, prepared, reply, run};
use crate::common::assert_replies;
use base::Duration;

#[test]
fn a_failing_key_is_named_and_the_job_resumes_once_it_is_repaired() {
    let (mut world, client) = prepared(3, &format!("redis.emit('RPUSH', 'out', key) {INCR}"));
    assert_replies(&mut world, client, &[("SET c:77 text", "+OK")]);
    assert_eq!(run(&mut world, client, "write MATCH c:*"), "paused");
    assert!(field(&mut world, client, "error").starts_with("key 'c:77' failed: ERR value is not an integer"));
    let errors = reply(&mut world, client, "JOB ERRORS j");
    assert!(errors.starts_with("key c:77 error ERR value") && errors.ends_with("skipped 0"), "{errors}");
    assert!(
        world
            .call(client, "JOB RESULT j")
            .starts_with("-ERR job 'j' has no result, because it is paused: key")
    );
    assert_replies(
        &mut world,
        client,
        &[("SET c:77 0", "+OK"), ("JOB RESUME j", "+OK"), ("JOB WAIT j 0", "$4\r\ndone")],
    );
    assert_eq!(count(&mut world, client, "1"), KEYS);
    assert_replies(&mut world, client, &[("LLEN out", ":300"), ("JOB ERRORS j", "*0")]);
}

#[test]
fn skip_counts_the_failing_keys_of_all_shards() {
    // An error that sounds as if it would pass is the function's own all the same.
    let body = format!("{INCR} if key:sub(-2) == '50' then return redis.error_reply('TRYAGAIN no') end");
    let (mut world, client) = prepared(3, &body);
    assert_eq!(run(&mut world, client, "write SKIP 3 COMBINE sum"), "done");
    assert_eq!((count(&mut world, client, "1"), count(&mut world, client, "0")), (KEYS - 3, 3));
    assert_eq!(
        [field(&mut world, client, "skipped"), reply(&mut world, client, "JOB RESULT j")],
        ["3", "297"]
    );
    let errors = reply(&mut world, client, "JOB ERRORS j");
    assert!(["c:50", "c:150", "c:250"].iter().all(|key| errors.contains(&format!("key {key} "))), "{errors}");
    assert_eq!(run(&mut world, client, "write SKIP 2"), "paused");
}

#[test]
fn a_page_whose_emitted_command_fails_leaves_nothing() {
    for emit in ["'RPUSH', 'text', key", "'LMOVE', 'text', 'list', 'LEFT', 'LEFT'"] {
        let body = format!("{INCR} redis.emit('INCR', 'total') if key == 'c:7' then redis.emit({emit}) end");
        let (mut world, client) = prepared(3, &body);
        assert_replies(&mut world, client, &[("SET text x", "+OK")]);
        assert_eq!(run(&mut world, client, "write MATCH c:* SKIP 1"), "done");
        assert_eq!(reply(&mut world, client, "MGET c:7 total"), "0 299");
        assert!(reply(&mut world, client, "JOB ERRORS j").contains("' failed: WRONGTYPE"));
    }
}

#[test]
fn a_job_does_not_feed_on_its_own_keys() {
    let (mut world, client) = prepared(3, INCR);
    for body in [
        "redis.call('SET', key .. 'x', 1)",
        "redis.emit('SET', key .. 'x', 1)",
        "redis.emit('COPY', key, key .. 'x')",
    ] {
        load(&mut world, client, body);
        assert_eq!(run(&mut world, client, "write MATCH c:*"), "paused");
        assert!(
            field(&mut world, client, "error").contains("x', which its own MATCH and TYPE select"),
            "{body}"
        );
        assert_replies(&mut world, client, &[("DBSIZE", ":300")]);
    }
    load(&mut world, client, "redis.emit('SADD', key .. 'x', 1)");
    assert_eq!(run(&mut world, client, "write TYPE string"), "done");
    assert_eq!([field(&mut world, client, "seen"), reply(&mut world, client, "DBSIZE")], ["300", "600"]);
}

#[test]
fn bad_commands_get_their_cause() {
    let (mut world, client) = prepared(1, INCR);
    let other = "#!lua name=other\nredis.register_function('alien', function() end)";
    world.call_args(client, &["FUNCTION", "LOAD", other]);
    for (command, error) in [
        ("JOB START j nothing", "ERR Function not found: 'nothing'"),
        ("JOB START j write COMBINE nothing", "ERR Function not found: 'nothing'"),
        ("JOB START j write MERGE alien", "ERR 'write' and 'alien' aren't in the same library"),
        ("JOB START j write TYPE text", "ERR TYPE is one of"),
        ("JOB START j write RATE -1", "ERR RATE takes a whole number"),
        ("JOB START j write MATCH", "ERR syntax error: MATCH needs a value"),
        ("JOB START j write 10", "ERR syntax error: JOB START has no option '10'"),
        ("JOB START \x1b write", "ERR a job's name is text"),
        ("JOB STATUS j", "ERR no such job 'j'"),
        ("JOB WAIT j soon", "ERR timeout is not a float"),
        ("EVAL redis.emit('DEL','a') 0", "ERR redis.emit can only be called by the function of a job"),
    ] {
        let reply = world.call(client, command);
        assert!(reply.starts_with(&format!("-{error}")), "{command}: {reply}");
    }
    for (function, body, error) in [
        ("read", INCR, "Write commands are not allowed from read-only scripts"),
        ("read", "redis.emit('DEL', key)", "Write commands are not allowed from read-only scripts"),
        ("write", "redis.emit('GET', key)", "redis.emit takes a command that writes keys"),
        ("write", "redis.emit('FLUSHALL')", "redis.emit takes a command that writes keys"),
        ("write", "redis.emit('SET', key)", "Wrong number of args"),
        ("write", "return string.rep('x', 2^24)", "job-accumulator-bytes-max"),
    ] {
        load(&mut world, client, body);
        assert_eq!(run(&mut world, client, function), "paused");
        assert!(field(&mut world, client, "error").contains(error), "{body}");
    }
    assert_eq!(count(&mut world, client, "0"), KEYS);
}

#[test]
fn a_job_fails_if_its_result_is_too_large_or_cannot_be_computed() {
    let (mut world, client) = prepared(1, INCR);
    for (body, options, error) in [
        ("return string.rep('x', 5e6)", "read", "job-accumulator-bytes-max"),
        ("return string.rep('x', 6e6)", "read MATCH c:[0-3]", "job-result-bytes-max"),
        ("return {}", "read COMBINE sum", "ERR COMBINE failed: "),
        ("", "read MERGE label", "ERR MERGE failed: "),
        ("", "read COMBINE refuse", "ERR COMBINE failed: ERR two lines"),
    ] {
        load(&mut world, client, body);
        assert_eq!(run(&mut world, client, options), "failed");
        let found = field(&mut world, client, "error");
        assert!(found.contains(error), "{options}: {found}");
    }
}

#[test]
fn the_number_of_running_jobs_is_limited() {
    let (mut world, client) = prepared(1, "");
    let replies: Vec<String> =
        (0..70).map(|nth| world.call(client, &format!("JOB START {nth} read RATE 1"))).collect();
    assert!(replies[..64].iter().all(|reply| reply == "+OK\r\n"));
    assert!(replies[64..].iter().all(|reply| reply.contains("active-jobs-max")));
    assert_replies(&mut world, client, &[("JOB CANCEL 0", "+OK")]);
    assert_eq!(run(&mut world, client, "read"), "done");
}

#[test]
fn a_job_has_its_users_present_rights_and_is_hidden_from_others() {
    let (mut world, admin) = prepared(3, INCR);
    let [ann, bob] = ["ann", "bob"].map(|name| {
        world.call(admin, &format!("ACL SETUSER {name} on nopass ~c:? +job +incr +fcall"));
        let client = world.connect(1);
        assert_eq!(world.call(client, &format!("AUTH {name} x")), "+OK\r\n");
        client
    });
    assert!(
        world.call(ann, "JOB START j write").starts_with("-NOPERM a job takes a user who may run 'scan'")
    );
    world.call(admin, "ACL SETUSER ann +scan");
    assert_eq!(run(&mut world, ann, "write RATE 100"), "paused");
    assert!(field(&mut world, ann, "error").contains("No permissions to access a key"));
    assert!(count(&mut world, admin, "1") <= 10);
    assert!(world.call(bob, "JOB CANCEL j").starts_with("-NOPERM job 'j' belongs to another user"));
    assert_replies(&mut world, bob, &[("JOB LIST", "*0")]);
    let widen = [("ACL SETUSER ann ~*", "+OK"), ("JOB RESUME j", "+OK"), ("JOB WAIT j 1", "$7\r\nrunning")];
    assert_replies(&mut world, admin, &widen);
    assert_replies(&mut world, admin, &[("ACL DELUSER ann", ":1"), ("JOB WAIT j 0", "$6\r\npaused")]);
    assert_eq!(field(&mut world, admin, "error"), "NOPERM its user 'ann' was deleted");
}

#[test]
fn full_memory_pauses_a_writing_job_and_skips_no_key() {
    let (mut world, client) = prepared(3, INCR);
    assert_replies(&mut world, client, &[("CONFIG SET maxmemory 1", "+OK")]);
    assert_eq!(run(&mut world, client, "write SKIP 1000"), "paused");
    assert!(field(&mut world, client, "error").starts_with("OOM"));
    assert_replies(&mut world, client, &[("CONFIG SET maxmemory 0", "+OK")]);
    world.run_for(Duration::from_secs(1));
    assert_replies(&mut world, client, &[("JOB RESUME j", "+OK"), ("JOB WAIT j 0", "$4\r\ndone")]);
    assert_eq!(count(&mut world, client, "1"), KEYS);
}

#[test]
fn dropping_its_database_fails_a_job() {
    let (mut world, admin) = prepared(3, INCR);
    world.call(admin, "DATABASE CREATE orders MODE consistent INDEX 20");
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("SELECT 20", "+OK")]);
    fill(&mut world, client, INCR);
    assert_replies(&mut world, client, &[("JOB START j write RATE 10", "+OK"), ("SELECT 0", "+OK")]);
    assert_replies(&mut world, admin, &[("DATABASE DROP orders FORCE", "+OK")]);
    assert_eq!(reply(&mut world, client, "JOB WAIT j 0"), "failed");
    assert_eq!(field(&mut world, client, "error"), "ERR its database was dropped");
}

#[test]
fn pause_is_not_confirmed_while_a_shard_has_no_quorum() {
    let (mut world, _) = prepared(5, INCR);
    world.run_for(Duration::from_secs(10));
    // The catalog has five voters, and keeps its quorum.
    let replicas = world.status(1).groups.swap_remove(1).replicas;
    let lost: Vec<u32> = replicas.iter().filter(|one| one.voter).map(|one| one.id.node.0).take(2).collect();
    let client = world.connect((1..=5).find(|node| !lost.contains(node)).expect("three are left"));
    assert_replies(&mut world, client, &[("JOB START j write RATE 10", "+OK")]);
    for node in lost {
        (1..=5).filter(|other| *other != node).for_each(|other| world.cut_link(node, other));
    }
    world.run_for(Duration::from_secs(2));
    assert!(world.call(client, "JOB PAUSE j").starts_with("-UNKNOWN the job is being stopped"));
    assert_eq!(field(&mut world, client, "state"), "running");
    world.heal();
    assert_eq!(reply(&mut world, client, "JOB WAIT j 0"), "paused");
}
