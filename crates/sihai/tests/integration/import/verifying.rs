//! `--verify` finds every difference, and an import names the settings and users that it leaves behind.

use super::following::spawn_follower;
use super::{Fixture, file_of, mixed};
use crate::common::{RunOutput, bulk, ok, wait_for};
use std::sync::atomic::{AtomicBool, Ordering};

/// Sends commands whose arguments have no spaces.
fn send(fixture: &Fixture, database: u64, commands: &[&str]) {
    for command in commands {
        let reply = fixture.call_in(database, &Vec::from_iter(command.split(' ')));
        assert_eq!(reply.error(), None, "{command}");
    }
}

fn import_from(target: &Fixture, origin: &Fixture, flags: &[&str]) -> RunOutput {
    target.import(&[&["--from", &format!("redis://{}", origin.address)], flags].concat())
}

#[test]
fn a_verification_names_each_kind_of_difference() {
    let (origin, target) = (Fixture::new("verified"), Fixture::new("verified-copy"));
    assert_eq!(origin.import(&[&origin.file("dump.rdb", &file_of(&mixed()))]).code, Some(0));
    send(
        &origin,
        0,
        &["XADD x 1-1 f v", "XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >", "PFADD p a"],
    );
    assert_eq!(import_from(&target, &origin, &[]).code, Some(0));
    // These change only what each server keeps for itself.
    send(&target, 0, &["PFCOUNT p", "XREADGROUP GROUP g c STREAMS x >", "SREM set a", "SADD set a"]);
    let equal = import_from(&target, &origin, &["--verify"]);
    assert_eq!((equal.code, equal.out.trim()), (Some(0), "The copy equals the origin, which has 9 keys."));

    send(&target, 0, &["DEL string", "PEXPIREAT volatile 33318451209000", "RPUSH list c", "XACK x g 1-1"]);
    send(&target, 3, &["HPERSIST hash FIELDS 1 f"]);
    send(&target, 7, &["SET extra 1"]);
    let different = import_from(&target, &origin, &["--verify"]);
    assert_eq!((different.code, different.out.trim()), (Some(3), "The origin has 9 keys. Different: 6."));
    for line in [
        r#""string" of database 0, which the target lacks"#,
        r#""volatile" of database 0, whose expiry time differs"#,
        r#""list" of database 0, whose value differs"#,
        r#""x" of database 0, whose value differs"#,
        r#""hash" of database 3, whose fields have other expiry times"#,
        r#""extra" of database 7, which only the target has"#,
    ] {
        assert!(different.err.contains(&format!("DIFFERENT: {line}")), "{line}: {}", different.err);
    }

    let mapping = ["--db", "3", "--into", "5"];
    assert_eq!(import_from(&target, &origin, &mapping).code, Some(0));
    assert_eq!(import_from(&target, &origin, &[&mapping[..], &["--verify"]].concat()).code, Some(0));
}

#[test]
fn libraries_that_a_user_may_not_list_are_never_called_equal() {
    let (origin, target) = (Fixture::new("verified-libraries"), Fixture::new("verified-without"));
    let library = "#!lua name=lib\nredis.register_function('idle', function() end)";
    assert_eq!(origin.call(&["FUNCTION", "LOAD", library]), bulk("lib"));
    for restricted in [&origin, &target] {
        send(restricted, 0, &["ACL SETUSER default -function"]);
        let output = import_from(&target, &origin, &["--verify"]);
        assert_eq!(output.code, Some(3), "{}{}", output.out, output.err);
        let line = format!("NOT compared: the libraries, because {} answers", restricted.address);
        assert!(output.err.contains(&line), "{}", output.err);
        send(restricted, 0, &["ACL SETUSER default +function"]);
    }
}

#[test]
fn a_key_that_is_being_followed_is_never_called_different() {
    let (origin, target) = (Fixture::new("verified-live"), Fixture::new("verified-follower"));
    send(&origin, 0, &["SET session user EX 100"]);
    let mut follower = spawn_follower(&target, &format!("redis://{}", origin.address));
    wait_for("the key is copied", || (target.call(&["GET", "session"]) == bulk("user")).then_some(()));
    let is_done = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = origin.node.client();
            while !is_done.load(Ordering::Relaxed) {
                client.call(&["INCR", "hits"]);
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        });
        let output = import_from(&target, &origin, &["--verify"]);
        is_done.store(true, Ordering::Relaxed);
        output
    });
    follower.kill().and_then(|()| follower.wait()).expect("it runs");
    assert!(
        !output.err.contains("DIFFERENT") && output.out.contains("An import follows"),
        "{}{}",
        output.out,
        output.err
    );
}

#[test]
fn an_import_prints_the_commands_for_the_settings_and_users_that_the_target_lacks() {
    let (origin, target) = (Fixture::new("configured"), Fixture::new("unconfigured"));
    let setup = [
        "CONFIG SET maxmemory-policy allkeys-lru notify-keyspace-events Ex",
        "ACL SETUSER app on >secret ~app:* +get",
    ];
    send(&origin, 0, &setup);
    let advice = |flags: &[&str]| -> Vec<String> {
        let printed = import_from(&target, &origin, flags).err;
        printed.lines().filter_map(|line| line.strip_prefix("  ")).map(String::from).collect()
    };
    let commands = advice(&[]);
    assert_eq!((commands.len(), &advice(&["--dry-run"])), (3, &commands));
    send(&target, 0, &Vec::from_iter(commands.iter().map(String::as_str)));
    assert_eq!(target.call(&["AUTH", "app", "secret"]), ok());
    assert_eq!(
        target.call(&["CONFIG", "GET", "maxmemory-policy"]),
        origin.call(&["CONFIG", "GET", "maxmemory-policy"])
    );
    assert_eq!(advice(&[]), Vec::<String>::new());
}

#[test]
fn the_advised_memory_limit_holds_the_copy() {
    let target = Fixture::new("advised");
    let file = file_of(&Vec::from_iter(
        (0..2000).map(|number| super::key(0, &format!("k{number}"), super::string("v"))),
    ));
    // This origin stores the keys in far less memory than the target needs.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("redis://{}", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        let mut stream = listener.accept().expect("the importer comes").0;
        let mut reader = std::io::BufReader::new(stream.try_clone().expect("it is open"));
        while let Some(args) = super::sending::command(&mut reader) {
            let info = "used_memory:10000\r\nmaxmemory:20000\r\n";
            let reply = match &args[0][..] {
                "INFO" => format!("${}\r\n{info}\r\n", info.len()).into_bytes(),
                "PSYNC" => [format!("+FULLRESYNC a 0\r\n${}\r\n", file.len()).as_bytes(), &file].concat(),
                "CLUSTER" => b"-ERR This instance has cluster support disabled\r\n".into(),
                _ => b"+OK\r\n".into(),
            };
            std::io::Write::write_all(&mut stream, &reply).expect("it is open");
        }
    });
    let printed = target.import(&["--from", &url]).err;
    let advice =
        printed.lines().find_map(|line| line.strip_prefix("  ")).unwrap_or_else(|| panic!("{printed}"));
    send(&target, 0, &[advice, "SET more 1"]);
}

#[test]
fn libraries_are_compared_and_an_equal_one_counts_as_imported() {
    let (origin, target) = (Fixture::new("library-origin"), Fixture::new("library-copy"));
    origin.call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=lib\nredis.register_function('f', function() return 1 end)",
    ]);
    let flags: [&[&str]; 4] = [&["--verify"], &[], &[], &["--verify"]];
    assert_eq!(flags.map(|flags| import_from(&target, &origin, flags).code), [3, 0, 0, 0].map(Some));
}
