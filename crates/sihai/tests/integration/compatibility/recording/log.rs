//! The recorded log: random writes with the commands and options that 0.1.0 lacks, on a single node. A
//! quarter of them is called by a script, which logs their mutations.

use super::{RELEASE, write_directory, write_new};
use crate::common::{Client, Dir, Ports};
use crate::compatibility::contents::{database_contents, filter_chunks};
use crate::compatibility::log::{SHARDS, StoredGroup, digests};
use crate::compatibility::names::Names;
use crate::compatibility::requests::{SINCE_0_2_0, fill, prepare_0_2_0};
use crate::compatibility::{Release, call, elements, render, succeed, texts};
use base::{OrdSet, Payload, Rng};
use shard::op::BatchReader;
use std::path::Path;

const REQUESTS: usize = 1500;
const SCRIPT: &str = "return(redis.call(unpack(ARGV)))";

#[test]
#[ignore = "made log/, from the release's binary"]
fn record_log() {
    let dir = Dir::new("record-log");
    let flags = ["--dir", "data", "--shards", &SHARDS.to_string(), "--segment-bytes", "1mb"];
    let mut node = RELEASE.binary().start_in(&dir, Ports::free(), &flags);
    node.wait_ready();
    let mut client = node.client();
    prepare_0_2_0().for_each(|command| _ = succeed(&mut client, &command));
    send_requests(&mut client);
    copy_by_dumps(&mut client);
    let (contents, new_writes) = (database_contents(&mut client, "0"), new_write_commands(&mut client));
    // A killed node takes no snapshot.
    node.kill();

    let data = dir.path().join("data");
    let missing: Vec<_> = new_writes.difference(&logged_commands(&data)).cloned().collect();
    assert!(missing.is_empty() && !new_writes.is_empty(), "the log lacks {missing:?} of {new_writes:?}");
    write_new("log/contents.txt", contents);
    write_new("log/digests.txt", digests(&data));
    write_directory("log/data", &data);
}

fn send_requests(client: &mut Client) {
    let (mut rng, mut failing) = (Rng::new(1), OrdSet::from_iter(SINCE_0_2_0));
    for _ in 0..REQUESTS {
        let template = rng.pick(SINCE_0_2_0).expect("there are some");
        let prefix = if rng.below(4) == 0 { format!("EVAL {SCRIPT} 0 ") } else { String::new() };
        let commands = fill(template, &mut rng);
        if commands.iter().all(|command| call(client, &format!("{prefix}{command}")).error().is_none()) {
            failing.remove(template);
        }
    }
    assert!(failing.is_empty(), "these never succeeded: {failing:#?}");
}

/// The writes whose arguments aren't text.
fn copy_by_dumps(client: &mut Client) {
    let filter = texts(&succeed(client, "KEYS B*")).remove(0);
    for key in ["J0", "Y0", &filter] {
        let dump = succeed(client, &format!("DUMP {key}"));
        succeed_with(client, &format!("RESTORE restored-{key} 0"), dump.as_bytes().expect("it is a string"));
    }
    for (cursor, chunk) in filter_chunks(client, &filter) {
        succeed_with(client, &format!("BF.LOADCHUNK loaded {cursor}"), &chunk);
        succeed_with(client, &format!("EVAL {SCRIPT} 0 BF.LOADCHUNK loaded-by-script {cursor}"), &chunk);
    }
}

/// Like `succeed`, with a binary last argument.
fn succeed_with(client: &mut Client, command: &str, last: &[u8]) {
    let arguments: Vec<&[u8]> = command.split(' ').map(str::as_bytes).chain([last]).collect();
    let mut request = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        request.extend([format!("${}\r\n", argument.len()).as_bytes(), argument, b"\r\n"].concat());
    }
    client.send(&request).expect("it is open");
    assert_eq!(client.reply().expect("it is open").expect("it replies").error(), None, "{command}");
}

/// The commands with keys that the node calls writes, and that 0.1.0 lacks.
fn new_write_commands(client: &mut Client) -> Names {
    let dir = Dir::new("first-release");
    let old = texts(&succeed(&mut Release::V0_1_0.binary().single(&dir).client(), "COMMAND LIST"));
    let mut names = texts(&succeed(client, "COMMAND LIST FILTERBY ACLCAT write"));
    names.retain(|name| {
        let info = succeed(client, &format!("COMMAND INFO {name}"));
        let first_key = render(&elements(&elements(&info)[0])[3]);
        first_key != "0" && !old.contains(name)
    });
    names.into_iter().collect()
}

fn logged_commands(data: &Path) -> Names {
    let mut names = Names::new();
    for shard in 1..=SHARDS {
        let StoredGroup { machine, entries, .. } = StoredGroup::read(data, shard);
        assert!(
            machine.keyspace().is_some_and(|keyspace| keyspace.database_ids().is_empty()),
            "all is in the log"
        );
        for entry in entries {
            let Payload::Command(batch) = entry.payload else { continue };
            let mut batch = BatchReader::new(&batch).expect("it is a batch");
            while let Some((_, op)) = batch.next().expect("it can be decoded") {
                names.extend(op.commands().iter().map(|command| command.spec.name.to_string()));
            }
        }
    }
    names
}
