//! Backups to a bucket that fails requests, refuses some kinds, or holds other applications' keys.

use super::backups::{addr, ask, assert_says, expect, single};
use super::wait_backed_up;
use crate::common::s3::{Fault, MockS3, Request};
use crate::common::{Dir, run_command, sihai, wait_for};
use base::OrdSet;
use std::fs;
use std::path::Path;

/// Writes the credentials, and returns the URL and the flags of a location.
fn location(dir: &Dir, s3: &MockS3, token: &str) -> String {
    let text = format!("aws_access_key_id=id\naws_secret_access_key=secret\naws_session_token={token}\n");
    fs::write(dir.at("new"), text)
        .and_then(|()| fs::rename(dir.at("new"), dir.at("credentials")))
        .expect("it is ours");
    format!("s3://b/p --endpoint {} --credentials-file {}", s3.endpoint, dir.at("credentials"))
}

fn is_put_of(request: &Request, ending: &str) -> bool {
    request.method == "PUT" && request.key.ends_with(ending)
}

#[test]
fn a_block_is_repeated_after_silence_an_error_and_an_expired_token() {
    let (dir, s3) = (Dir::new("bucket-faults"), MockS3::start(None));
    let (node, store) = (single(&dir, "node", 3), location(&dir, &s3, "old"));
    let mut faults =
        vec![("shard-1-000000", Fault::Silence), ("shard-2-000000", Fault::Error(500, "InternalError"))];
    s3.inject(move |request| {
        if is_put_of(request, "shard-3-000000") && request.headers["x-amz-security-token"] == "old" {
            return Some(Fault::Error(400, "ExpiredToken"));
        }
        let at = faults.iter().position(|(block, _)| is_put_of(request, block))?;
        Some(faults.remove(at).1)
    });
    expect(0, &format!("backup start {store} {}", addr(&node)));
    wait_for("the token is blamed", || {
        node.status()?["backup"]["error"].as_str()?.contains("ExpiredToken").then_some(())
    });
    location(&dir, &s3, "new");
    wait_backed_up(&node);
    let state = s3.state();
    for fault in [Fault::Silence, Fault::Error(500, "InternalError"), Fault::Error(400, "ExpiredToken")] {
        assert!(state.faults.contains(&fault), "no {fault:?} among {:?}", state.faults);
    }
    let firsts = state.requests.iter().filter(|request| is_put_of(request, "catalog-000000"));
    assert_eq!(firsts.map(|request| &request.key).collect::<OrdSet<_>>().len(), 1);
    drop(state);
    expect(0, &format!("backup verify {store}"));
}

#[test]
fn a_strict_and_shared_bucket_with_a_private_ca_works() {
    let dir = Dir::new("bucket-strict");
    expect(0, &format!("certs --out {} --host 127.0.0.1", dir.at("tls")));
    let s3 = MockS3::start(Some(Path::new(&dir.at("tls"))));
    let (node, store, ca) = (single(&dir, "node", 1), location(&dir, &s3, "token"), dir.at("tls/ca.crt"));
    s3.state().objects.extend(["p//other", "p/logs//1"].map(|key| (key.into(), Vec::new())));
    s3.inject(|request| {
        let has = |header| request.headers.contains_key(header);
        let is_strict = has("x-amz-checksum-sha256") && has("x-amz-server-side-encryption-aws-kms-key-id");
        (request.method == "PUT" && !is_strict).then_some(Fault::Error(403, "AccessDenied"))
    });
    assert_says(&expect(1, &format!("backup list {store}")), "--s3-ca-file");
    let run_with = |words: String, variables: &[(&str, &str)]| {
        run_command(sihai(&words.split(' ').collect::<Vec<_>>()).envs(variables.iter().copied()))
    };
    let nowhere = [("SSL_CERT_FILE", "/dev/null"), ("SSL_CERT_DIR", "/dev/null")];
    assert_says(
        &run_with(format!("backup list {store}"), &nowhere).err,
        "this system has no CA certificates",
    );
    let variables =
        [("AWS_CA_BUNDLE", &*ca), ("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"), ("AWS_SSE_KMS_KEY_ID", "k")];
    // The bucket does refuse what isn't encrypted.
    assert_says(
        &run_with(format!("backup create {store} {}", addr(&node)), &variables[..1]).err,
        "AccessDenied",
    );
    for value in ["old", "new"] {
        ask(&mut node.client(), &format!("SET key {value}"));
        let output = run_with(format!("backup create {store} {}", addr(&node)), &variables);
        assert_eq!(output.code, Some(0), "{}", output.err);
    }
    let store = format!("{store} --s3-ca-file {ca}");
    expect(0, &format!("backup prune {store} --keep 1ms"));
    assert_eq!(s3.state().objects.len(), 2 + 3);
    expect(0, &format!("restore {store} --db 0 --into 1 {}", addr(&node)));
    assert_eq!(ask(&mut node.client(), "SELECT 1; GET key"), "OK\n\"new\"");
}

#[test]
fn retention_that_fails_is_a_warning_until_it_works() {
    let (dir, s3) = (Dir::new("bucket-retention"), MockS3::start(None));
    let (node, store) = (single(&dir, "node", 1), location(&dir, &s3, "token"));
    s3.inject(|request| (request.method == "DELETE").then_some(Fault::Error(403, "AccessDenied")));
    expect(0, &format!("backup start {store} --full-every 1s --keep 1s {}", addr(&node)));
    let has_problems = || Some(node.http("/metrics")?.1.contains("sihai_backup_problems 1"));
    wait_for("retention fails", || has_problems()?.then_some(()));
    assert_says(&expect(3, &format!("status --check {}", addr(&node))), "old backups aren't deleted");
    assert!(s3.state().faults.contains(&Fault::Error(403, "AccessDenied")));
    s3.inject(|_| None);
    wait_for("retention works", || (!has_problems()?).then_some(()));
}

#[test]
fn empty_variables_comments_and_a_bucket_in_the_endpoint_do_not_reach_a_request() {
    let (dir, s3) = (Dir::new("bucket-settings"), MockS3::start(None));
    let (file, endpoint) = (dir.at("credentials"), format!("{}/b", s3.endpoint));
    let text =
        "[default] # ours\naws_access_key_id = id # new\naws_secret_access_key = s\naws_session_token =\n";
    fs::write(&file, text).expect("it is ours");
    for flags in [&["--credentials-file", &file][..], &[]] {
        let mut command = sihai(&[&["backup", "list", "s3://b/p", "--endpoint", &endpoint], flags].concat());
        command.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s")]);
        let output =
            run_command(command.envs(["AWS_REGION", "AWS_SESSION_TOKEN", "AWS_PROFILE"].map(|it| (it, ""))));
        let requests = std::mem::take(&mut s3.state().requests);
        let list =
            requests.iter().find(|request| request.query.contains_key("list-type")).expect(&output.err);
        assert_eq!((list.key.as_str(), list.headers.get("x-amz-security-token")), ("", None));
        assert_says(&list.headers["authorization"], "Credential=id/");
        assert_says(&list.headers["authorization"], "/us-east-1/s3/");
    }
}
