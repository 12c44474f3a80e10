//! A value that an available database can't hold is refused by name, before anything is written.

use super::backups::{addr, ask, assert_says, expect, single};
use crate::common::{Dir, Node, WAIT_TIMEOUT, run_command, sihai};
use client::connection::Connection;

/// The database of each such value, its command and its name.
const VALUES: [(u32, &str, &str); 4] = [
    (1, "JSON.SET odd $ {}", "JSON document"),
    (2, "BF.ADD odd item", "Bloom filter"),
    (3, "RPUSH odd item", "list"),
    (4, "XADD odd * f v", "stream"),
];

/// A node with those values among strings, only strings in database 0, and the available database 20.
fn start(dir: &Dir) -> Node {
    let node = single(dir, "data", 2);
    ask(&mut node.client(), "DATABASE CREATE carts MODE available INDEX 20; MSET a 1 b 2");
    for (index, command, _) in VALUES {
        ask(&mut node.client(), &format!("SELECT {index}; MSET a 1 b 2 c 3; {command}"));
    }
    node
}

#[track_caller]
fn assert_refused(node: &Node, output: &str, kind: &str) {
    assert_says(output, &format!("is a {kind}, which the available database 'carts' can't hold"));
    assert!(!output.contains("resume"), "{output}");
    assert_eq!(ask(&mut node.client(), "SELECT carts; DBSIZE"), "OK\n(integer) 0");
}

#[test]
fn a_restore_checks_the_types_first() {
    let dir = Dir::in_memory("modes-restore");
    let (node, url) = (start(&dir), dir.at("backups"));
    expect(0, &format!("backup create {url} {}", addr(&node)));
    let restore = format!("restore {url} --into carts {}", addr(&node));
    for (index, _, kind) in VALUES {
        for flag in ["", "--dry-run"] {
            assert_refused(&node, &expect(1, &format!("{restore} --db {index} {flag}")), kind);
        }
    }
    assert_says(&expect(0, &format!("{restore} --db 0")), "Restored 2 keys");
}

#[test]
fn an_import_checks_the_types_first() {
    let dir = Dir::in_memory("modes-import");
    let (node, file) = (start(&dir), dir.at("dump.rdb"));
    expect(0, &format!("export {file} {}", addr(&node)));
    for source in [&file, "-", &format!("--from=redis://127.0.0.1:{}", node.ports.client)] {
        let import = |index: u32, status| {
            let mut command =
                sihai(&["import", source, "--db", &index.to_string(), "--into=20", &addr(&node)]);
            let output = run_command(command.stdin(std::fs::File::open(&file).expect("it was written")));
            assert_eq!(output.code, Some(status), "{source}: {}", output.err);
            output.err
        };
        VALUES.into_iter().for_each(|(index, _, kind)| assert_refused(&node, &import(index, 1), kind));
        import(0, 0);
        assert_eq!(ask(&mut node.client(), "SELECT carts; DEL a b"), "OK\n(integer) 2");
    }
}

#[test]
fn the_restore_command_names_the_mode() {
    let dir = Dir::in_memory("modes-command");
    let node = start(&dir);
    let mut connection = Connection::open(&format!("127.0.0.1:{}", node.ports.client), None, WAIT_TIMEOUT)
        .expect("it listens");
    let mut call = |args: &[&[u8]]| connection.call(args).expect("it answers");
    for (index, _, kind) in VALUES {
        call(&[b"SELECT", index.to_string().as_bytes()]);
        let dump = call(&[b"DUMP", b"odd"]);
        call(&[b"SELECT", b"carts"]);
        let reply = call(&[b"RESTORE", b"odd", b"0", dump.as_bytes().expect("it exists")]);
        for phrase in ["ERR RESTORE isn't possible in an available database", kind] {
            assert_says(&reply.error().unwrap_or_default(), phrase);
        }
    }
}
