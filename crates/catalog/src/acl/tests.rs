//! Parsing, describing and enforcing ACL rules.

use super::{DEFAULT, User};
use crate::acl::password::PasswordDigest;
use crate::acl::permissions::{Access, Denied};
use crate::acl::rules::{self, Rule};
use base::Rng;
use base::codec::{Decode, Encode};
use base::text::hex;
use bytes::Bytes;

/// A new user with these rules applied.
fn user(rules: &str) -> User {
    let mut user = User::new();
    change(&mut user, rules).expect(rules);
    user
}

fn change(user: &mut User, rules: &str) -> Result<(), String> {
    let args: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
    user.apply_all(&rules::parse_all(&args)?)
}

fn describe(user: &User) -> String {
    String::from_utf8(user.describe()).expect("a text")
}

/// The denial of a command for a user with these rules; `None` if it is allowed.
fn denied(rules: &str, command: &str) -> Option<Denied> {
    let access = Access::new(Bytes::from_static(b"somebody"), user(rules));
    let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    access.check(command::resolve(&args).expect(command), &args).err()
}

#[track_caller]
fn allows(rules: &str, commands: &[&str]) {
    for command in commands {
        assert_eq!(denied(rules, command), None, "{rules}: {command}");
    }
}

#[track_caller]
fn denies(rules: &str, with: Denied, commands: &[&str]) {
    for command in commands {
        assert_eq!(denied(rules, command), Some(with), "{rules}: {command}");
    }
}

#[test]
fn new_user_has_no_permissions_and_default_user_has_all() {
    assert_eq!(describe(&User::new()), "off sanitize-payload resetchannels -@all");
    assert_eq!(describe(&User::unrestricted()), "on nopass sanitize-payload ~* &* +@all");
    assert!(!User::new().accepts(b"") && User::unrestricted().accepts(b"anything"));
    let access = Access::new(Bytes::from_static(DEFAULT), User::unrestricted());
    assert!(access.is_unrestricted());
    assert!(!Access::nobody().is_unrestricted());
}

#[test]
fn description_reflects_effective_rules() {
    let digest = PasswordDigest::of(b"pw").hex();
    for (rules, expected) in [
        ("on >pw", format!("on sanitize-payload #{digest} resetchannels -@all")),
        (&format!("ON #{digest} >pw"), format!("on sanitize-payload #{digest} resetchannels -@all")),
        ("nopass >pw resetpass", "off sanitize-payload resetchannels -@all".to_string()),
        ("skip-sanitize-payload nopass", "off nopass skip-sanitize-payload resetchannels -@all".to_string()),
        (">pw nopass", "off nopass sanitize-payload resetchannels -@all".to_string()),
        (">pw <pw", "off sanitize-payload resetchannels -@all".to_string()),
        (&format!(">pw !{digest}"), "off sanitize-payload resetchannels -@all".to_string()),
        ("allkeys allchannels allcommands", "off sanitize-payload ~* &* +@all".to_string()),
        ("~* &* +@all reset", "off sanitize-payload resetchannels -@all".to_string()),
        (
            "~* resetkeys ~a %R~b %w~c %Wr~d ~a",
            "off sanitize-payload ~a %R~b %W~c ~d resetchannels -@all".to_string(),
        ),
        ("%R~a %W~a", "off sanitize-payload ~a resetchannels -@all".to_string()),
        ("&* resetchannels &a &b &a", "off sanitize-payload resetchannels &a &b -@all".to_string()),
        (
            "+get ~a (+set ~b) ( +del &c ) ()",
            "off sanitize-payload ~a resetchannels -@all +get (~b resetchannels -@all +set) \
             (resetchannels &c -@all +del) (resetchannels -@all)"
                .to_string(),
        ),
        ("(+get) (+set) clearselectors", "off sanitize-payload resetchannels -@all".to_string()),
        // A later rule replaces an earlier one for the same command, or for its subcommands.
        ("+GET -get +Get", "off sanitize-payload resetchannels -@all +get".to_string()),
        (
            "+@hash +@slow +@set +@hash",
            "off sanitize-payload resetchannels -@all +@slow +@set +@hash".to_string(),
        ),
        (
            "+client|list +config|get +config",
            "off sanitize-payload resetchannels -@all +client|list +config".to_string(),
        ),
        ("+config|get -config|set -config", "off sanitize-payload resetchannels -@all -config".to_string()),
        ("+select|0 +select|1 +select", "off sanitize-payload resetchannels -@all +select".to_string()),
        ("+get +@all +client|id", "off sanitize-payload resetchannels +@all +client|id".to_string()),
        ("+@all nocommands -@dangerous", "off sanitize-payload resetchannels -@all -@dangerous".to_string()),
    ] {
        assert_eq!(describe(&user(rules)), expected, "{rules}");
    }
}

#[test]
fn rule_errors_match_redis() {
    let keys = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
                'resetkeys' to start with an empty list of patterns";
    let channels = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
                    effect. Try 'resetchannels' to start with an empty list of channels";
    let unknown = "Unknown command or category name in ACL";
    let digest =
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
    for (rule, why) in [
        ("x", "Syntax error"),
        (")", "Syntax error"),
        ("%~x", "Syntax error"),
        ("%Z~x", "Syntax error"),
        ("%RR~x", "Syntax error"),
        ("%R", "Syntax error"),
        ("~a\tb", "Syntax error"),
        ("&a\nb", "Syntax error"),
        ("+get|", "Syntax error"),
        ("(on)", "Syntax error"),
        ("(>pw)", "Syntax error"),
        ("((+get))", "Syntax error"),
        ("+", unknown),
        ("-", unknown),
        ("+@", unknown),
        ("+nope", unknown),
        ("-@nope", unknown),
        ("+get|a|b", unknown),
        ("-get|a", unknown),
        ("+config|nope", unknown),
        ("-config|nope", unknown),
        ("+config|get|a", "Allowing first-arg of a subcommand is not supported"),
        ("#ab", digest),
        ("!ab", digest),
        ("(&* &x)", channels),
    ] {
        let mut user = User::new();
        assert_eq!(
            change(&mut user, rule),
            Err(format!("Error in ACL SETUSER modifier '{rule}': {why}")),
            "{rule}"
        );
    }
    for (before, rule, why) in [("allkeys", "~x", keys), ("&*", "&x", channels)] {
        let mut user = user(before);
        assert_eq!(change(&mut user, rule), Err(format!("Error in ACL SETUSER modifier '{rule}': {why}")));
    }
    for open in ["(", "(+get", "on (+ping (+select (+del"] {
        let from = open.split(' ').find(|word| word.starts_with('(')).expect("one");
        let error = format!("Unmatched parenthesis in acl selector starting at '{from}'.");
        assert_eq!(change(&mut User::new(), open), Err(error));
    }
}

#[test]
fn rejected_change_is_atomic_and_leaks_no_password() {
    let mut subject = user("on >one ~a +get");
    let before = subject.clone();
    let error = change(&mut subject, ">two +set <secret").expect_err("there is no such password");
    assert_eq!(subject, before);
    assert!(error.ends_with("The password you are trying to remove from the user does not exist"), "{error}");
    assert!(!error.contains("secret"), "{error}");
}

#[test]
fn passwords_are_accepted_only_while_enabled() {
    let subject = user("on >one >two");
    assert!(subject.accepts(b"one") && subject.accepts(b"two") && !subject.accepts(b"three"));
    assert!(!user("off >one").accepts(b"one"));
    assert!(user("on nopass").accepts(b"whatever") && !user("off nopass").accepts(b"whatever"));
    assert!(!user("on").accepts(b""));
}

#[test]
fn commands_are_allowed_one_by_one_by_category_and_by_subcommand() {
    let no = Denied::Command;
    allows("~* +get +config|get", &["GET k", "config get x"]);
    denies("~* +get +config|get", no, &["SET k v", "CONFIG SET a b", "PING"]);
    allows("~* +@all -config|set", &["CONFIG GET x", "SET k v"]);
    denies("~* +@all -config|set", no, &["CONFIG SET a b"]);
    allows("~* +@all -client +client|id", &["CLIENT ID"]);
    denies("~* +@all -client +client|id", no, &["CLIENT LIST"]);
    allows("~* +@read +@connection", &["GET k", "PING", "CLIENT ID"]);
    denies("~* +@read +@connection", no, &["SET k v", "EVAL_RO x 0", "FCALL_RO f 0"]);
    allows("~* +@all -@read", &["EVAL_RO x 0"]);
    denies("~* +@all -@dangerous", no, &["FLUSHALL", "KEYS *", "CLIENT KILL x", "ACL LIST"]);
    allows("~* +@all -@dangerous", &["SET k v", "ACL WHOAMI"]);
    // A user without permissions must still be able to authenticate.
    allows("-@all", &["AUTH a b", "HELLO 3", "RESET", "QUIT"]);
    allows("+select|0 +select|1", &["SELECT 0", "select 1"]);
    denies("+select|0 +select|1", no, &["SELECT 2"]);
    denies("+select|0 -select", no, &["SELECT 0"]);
    denies("+select|0 +@all -@connection", no, &["SELECT 0"]);
    // Rules for commands that only Redis has are accepted and have no effect.
    allows("+@all -debug +debug|object -module|load -cluster|reset", &["PING"]);
    denies("+debug -module", no, &["PING"]);
}

#[test]
fn keys_are_allowed_by_pattern_and_access_type() {
    let rules = "+@all %R~r* %W~w* %RW~b*";
    allows(
        rules,
        &["GET r1", "GET b", "SET w v", "SET b v", "LPUSH w 1", "SET b v GET", "COPY r w", "EXISTS r w b"],
    );
    denies(
        rules,
        Denied::Key(1),
        &["GET w", "SET r v", "GET x", "SET w v GET", "INCR x", "GETDEL w", "EXISTS x"],
    );
    denies(rules, Denied::Key(2), &["COPY r r", "RENAME b r", "MGET r w"]);
    allows(rules, &["BITFIELD r GET u4 0", "BITFIELD b SET u4 0 1", "SORT r STORE w", "LMPOP 1 b LEFT"]);
    denies(rules, Denied::Key(1), &["BITFIELD r SET u4 0 1", "BITFIELD w GET u4 0"]);
    denies(rules, Denied::Key(3), &["SORT r STORE r"]);
    denies(rules, Denied::Key(3), &["ZDIFF 2 r x"]);
    denies(rules, Denied::Key(2), &["SINTERCARD 2 w r"]);
    // Commands that read only metadata need any permission on the key.
    allows(rules, &["TYPE w", "STRLEN w", "EXISTS r"]);
    denies("+@all", Denied::Key(1), &["GET x"]);
    allows("+@all", &["PING", "DBSIZE"]);
}

#[test]
fn sort_patterns_require_read_access_to_all_keys() {
    let by = Denied::Option("BY");
    denies("+@all ~l", by, &["SORT l BY x*", "SORT l BY x* GET #"]);
    denies(
        "+@all ~l",
        Denied::Option("GET"),
        &["SORT l GET #", "SORT l BY nosort GET x", "SORT_RO l GET x*"],
    );
    allows("+@all ~l", &["SORT l", "SORT l BY nosort LIMIT 0 1 DESC"]);
    allows("+@all %R~* %W~w", &["SORT l BY x* GET y*", "SORT l BY x* STORE w"]);
    denies("+@all ~l (+get ~*)", by, &["SORT l BY x*"]);
    allows("+@all ~l (+sort ~*)", &["SORT l BY x*"]);
}

#[test]
fn channels_are_allowed_by_pattern_and_patterns_by_their_text() {
    let rules = "+@all &a* &news:?";
    allows(
        rules,
        &["PUBLISH a x", "SPUBLISH ab x", "SUBSCRIBE a1 news:1", "SSUBSCRIBE a", "PSUBSCRIBE a* news:?"],
    );
    denies(rules, Denied::Channel(1), &["PUBLISH b x", "SPUBLISH b x", "PSUBSCRIBE ab*", "PSUBSCRIBE *"]);
    denies(rules, Denied::Channel(2), &["SUBSCRIBE a b", "SSUBSCRIBE a b"]);
    allows(rules, &["UNSUBSCRIBE b", "PUNSUBSCRIBE b*", "PUBSUB CHANNELS"]);
    denies("+@all", Denied::Channel(1), &["PUBLISH a x"]);
    allows("+@all &*", &["PSUBSCRIBE *"]);
}

#[test]
fn one_selector_must_allow_the_whole_command() {
    let rules = "+mget ~key (+mget ~key ~other) (+set ~w)";
    allows(rules, &["MGET key other", "SET w v"]);
    denies(rules, Denied::Command, &["GET key"]);
    denies(rules, Denied::Key(2), &["MGET other some"]);
    denies(rules, Denied::Key(3), &["MGET key other some"]);
    denies("(%R~r +@all) (%W~w +@all)", Denied::Key(2), &["COPY r w"]);
}

#[test]
fn unrestricted_requires_future_commands_too() {
    for (rules, expected) in [
        ("~* &* +@all", true),
        ("~* &* +@all -get +get", true),
        ("(~* &* +@all)", true),
        ("~* &* +@all -@scripting", false),
        ("~* &* +@all -get", false),
        ("~* +@all", false),
        ("&* +@all ~a*", false),
        ("~* &* +@read +@write +@fast +@slow", false),
    ] {
        assert_eq!(Access::new(Bytes::new(), user(rules)).is_unrestricted(), expected, "{rules}");
    }
}

/// A random rule of any kind.
fn any_rule(rng: &mut Rng, inside: bool) -> String {
    let name = |rng: &mut Rng| {
        let all =
            command::table::COMMANDS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let names: Vec<&str> = all.map(|spec| spec.name).collect();
        (*rng.pick(&names).expect("a command")).to_string()
    };
    let text = |rng: &mut Rng| -> String {
        (0..rng.below(4))
            .map(|_| *rng.pick(&['a', 'B', '*', '?', ':', '~', '&', '|', '%']).expect("one"))
            .collect()
    };
    let category = *rng.pick(&command::categories::NAMES).expect("a category");
    match rng.below(if inside { 11 } else { 19 }) {
        0 => format!("+{}", name(rng)),
        1 => format!("-{}", name(rng)),
        2 => format!("+@{category}"),
        3 => format!("-@{category}"),
        4 => (*rng.pick(&["+@all", "-@all", "allcommands", "NoCommands"]).expect("one")).to_string(),
        5 => (*rng.pick(&["allkeys", "resetkeys", "~*", "%RW~*"]).expect("one")).to_string(),
        6 => (*rng.pick(&["allchannels", "resetchannels", "&*"]).expect("one")).to_string(),
        7 => format!("~{}", text(rng)),
        8 => format!("%{}~{}", rng.pick(&["R", "W", "RW", "wr"]).expect("one"), text(rng)),
        9 => format!("&{}", text(rng)),
        10 => format!("+{}|{}", rng.pick(&["select", "get", "config", "client"]).expect("one"), text(rng)),
        11 => (*rng.pick(&["on", "off", "nopass", "resetpass"]).expect("one")).to_string(),
        12 | 13 => format!("{}{}", rng.pick(&['>', '<']).expect("one"), text(rng)),
        14 => format!("#{}", PasswordDigest::of(text(rng).as_bytes()).hex()),
        15 => (*rng.pick(&["sanitize-payload", "skip-sanitize-payload"]).expect("one")).to_string(),
        16 => (*rng.pick(&["clearselectors", "reset", "nope", "+nope"]).expect("one")).to_string(),
        _ => {
            let rules: Vec<String> = (0..rng.below(4)).map(|_| any_rule(rng, true)).collect();
            format!("({})", rules.join(" "))
        }
    }
}

#[test]
fn users_round_trip_through_description_and_encoding() {
    let mut changed = 0;
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let mut subject = User::new();
        for _ in 0..20 {
            let before = subject.clone();
            let rule = any_rule(&mut rng, false);
            match change(&mut subject, &rule) {
                Ok(()) => changed += 1,
                Err(_) => assert_eq!(subject, before, "{rule}"),
            }
            let text = describe(&subject);
            assert_eq!(user(&text), subject, "seed {seed}: {text}");
            assert_eq!(User::from_bytes(subject.to_bytes()).as_ref(), Ok(&subject));
            let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            for rule in rules::parse_all(&args).expect("it was read before") {
                assert_eq!(Rule::from_bytes(rule.to_bytes()), Ok(rule));
            }
        }
    }
    assert!(changed > 4000, "only {changed} rules were rules");
}

#[test]
fn rule_and_user_encodings_are_stable() {
    let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    for (rule, expected) in [
        ("on", "01".to_string()),
        ("off", "02".to_string()),
        ("nopass", "03".to_string()),
        ("resetpass", "04".to_string()),
        ("skip-sanitize-payload", "0500".to_string()),
        (">abc", format!("06{digest}")),
        ("<abc", format!("07{digest}")),
        ("(~a)", "08000000000001000000010101000000610000 0000".replace(' ', "")),
        ("clearselectors", "09".to_string()),
        ("reset", "0a".to_string()),
        ("+@all", "0b".to_string()),
        ("-@all", "0c".to_string()),
        ("+get", "0d0103000000676574".to_string()),
        ("allkeys", "0e".to_string()),
        ("resetkeys", "0f".to_string()),
        ("%W~a", "1000010100000061".to_string()),
        ("&*", "11".to_string()),
        ("resetchannels", "12".to_string()),
        ("&a", "130100000061".to_string()),
    ] {
        let rule = Rule::parse(rule.as_bytes()).expect(rule);
        assert_eq!(hex(&rule.to_bytes()), expected, "{rule}");
        assert_eq!(Rule::from_bytes(rule.to_bytes()), Ok(rule));
    }
    let expected = format!("0501000000{digest}020100000000030000006765740000000000000000 00000000");
    assert_eq!(hex(&user("on >abc ~* -get").to_bytes()), expected.replace(' ', ""));
    for bad in [&[0u8][..], &[20], &[13, 2], &[6, 1]] {
        assert!(Rule::from_bytes(Bytes::copy_from_slice(bad)).is_err());
    }
    assert!(User::from_bytes(Bytes::from_static(&[8])).is_err());
}

#[test]
fn alldbs_adds_no_rule_and_a_restriction_to_databases_is_refused() {
    assert_eq!(rules::parse_all(&[b"ALLDBS"]), Ok(Vec::new()));
    assert_eq!(describe(&user("on alldbs +get (~a alldbs +set)")), describe(&user("on +get (~a +set)")));
    for rules in ["db=0,1", "resetdbs", "(db=1 +get)"] {
        let error = change(&mut User::new(), rules).expect_err(rules);
        assert!(error.contains("restricted to some databases"), "{error}");
    }
}
