//! Tests of the commands. Unless a test says otherwise, the expected replies come from RedisJSON 8.8.

use crate::model::Model;
use base::database::documents::DEPTH_MAX;

const DOCUMENT: &str = r#"{"a":[1,2,3],"b":{"a":"x","n":1.5},"t":true}"#;

fn with_document() -> Model {
    let mut model = Model::new();
    model.exec(&format!("JSON.SET d $ {DOCUMENT}"));
    model.take_events();
    model
}

#[test]
fn a_path_has_a_result_for_each_match_and_a_legacy_path_has_one() {
    with_document().assert_replies(&[
        ("JSON.GET d $..a", r#"$13 [[1,2,3],"x"]"#),
        ("JSON.GET d ..a", "$7 [1,2,3]"),
        ("JSON.GET d $.none", "$2 []"),
        ("JSON.GET d .none", "-ERR Path does not exist"),
        ("JSON.GET d $.a[?(@>1)]", "$5 [2,3]"),
        ("JSON.GET none $", "$-1"),
        ("JSON.GET d INDENT _ NEWLINE | SPACE ~ .b", r#"$24 {|_"a":~"x",|_"n":~1.5|}"#),
        ("JSON.MGET d none $.t", "*2 $6 [true] $-1"),
        ("JSON.TYPE d $.*", "*3 $5 array $6 object $7 boolean"),
        ("JSON.ARRLEN d $..a", "*2 :3 $-1"),
        ("JSON.STRLEN d $..a", "*2 $-1 :1"),
        ("JSON.OBJKEYS d", "*3 $1 a $1 b $1 t"),
        ("JSON.OBJLEN d $.b", "*1 :2"),
        ("JSON.ARRINDEX d $.a 3", "*1 :2"),
        ("JSON.ARRINDEX d .a 1 1", ":-1"),
        ("JSON.RESP d .b", "*5 +{ $1 a $1 x $1 n $3 1.5"),
        ("TYPE d", "+ReJSON-RL"),
    ]);
}

#[test]
fn set_replaces_matches_or_adds_a_member() {
    with_document().assert_replies(&[
        ("JSON.SET d $..a 0", "+OK"),
        ("JSON.SET d $.c [] XX", "$-1"),
        ("JSON.SET d $.c [] NX", "+OK"),
        ("JSON.SET d $.c 1 NX", "$-1"),
        ("JSON.SET d $.x.y 1", "$-1"),
        ("JSON.GET d", r#"$43 {"a":0,"b":{"a":0,"n":1.5},"t":true,"c":[]}"#),
        ("JSON.SET new $.a 1", "-ERR new objects must be created at the root"),
        ("JSON.SET new $ 1 XX", "$-1"),
        ("EXISTS new", ":0"),
        ("EXPIRE d 100", ":1"),
        ("JSON.SET d $ null", "+OK"),
        ("PERSIST d", ":1"),
    ]);
}

#[test]
fn arrays_are_edited_by_index() {
    with_document().assert_replies(&[
        ("JSON.ARRAPPEND d $..a 4 [5]", "*2 :5 $-1"),
        ("JSON.ARRINSERT d .a -1 null", ":6"),
        ("JSON.ARRINSERT d .a 7 0", "-ERR index out of bounds"),
        ("JSON.ARRPOP d .a", "$3 [5]"),
        ("JSON.ARRPOP d $.a 0", "*1 $1 1"),
        ("JSON.ARRTRIM d .a 1 -2", ":2"),
        ("JSON.GET d .a", "$5 [3,4]"),
        ("JSON.ARRTRIM d .a 5 9", ":0"),
        ("JSON.ARRPOP d $.a", "*1 $-1"),
    ]);
}

#[test]
fn scalars_keep_their_types() {
    with_document().assert_replies(&[
        ("JSON.NUMINCRBY d $.a[*] 2", "$7 [3,4,5]"),
        ("JSON.NUMINCRBY d .a[0] 1.0", "$3 4.0"),
        ("JSON.NUMMULTBY d $.b.* 2", "$10 [null,3.0]"),
        ("JSON.NUMPOWBY d .a[1] 3", "$2 64"),
        ("JSON.NUMMULTBY d .b.n 1e308", "-ERR result is not a number"),
        ("JSON.TOGGLE d $.*", "*3 $-1 $-1 :0"),
        ("JSON.TOGGLE d .t", "$4 true"),
        (r#"JSON.STRAPPEND d $..a "é""#, "*2 $-1 :3"),
        ("JSON.GET d", r#"$49 {"a":[4.0,64,5],"b":{"a":"xé","n":3.0},"t":true}"#),
        ("JSON.SET n $ [9223372036854775808]", "+OK"),
        ("JSON.NUMINCRBY n $[0] 1", "$21 [9223372036854775809]"),
        ("JSON.NUMINCRBY n $[0] -2", "$21 [9223372036854775807]"),
    ]);
}

#[test]
fn deleting_the_root_deletes_the_key() {
    with_document().assert_replies(&[
        ("JSON.DEL d $.a[0,2]", ":2"),
        ("JSON.GET d .a", "$3 [2]"),
        ("JSON.CLEAR d $.*", ":2"),
        (r#"JSON.MERGE d $ {"b":{"c":1},"t":null}"#, "+OK"),
        ("JSON.GET d", r#"$20 {"a":[],"b":{"c":1}}"#),
        ("JSON.DEL d $.none", ":0"),
        ("JSON.DEL d", ":1"),
        ("EXISTS d", ":0"),
    ]);
}

/// Redis applies some of these in part.
#[test]
fn a_write_that_fails_changes_nothing() {
    let deep = "[".repeat(DEPTH_MAX - 1) + &"]".repeat(DEPTH_MAX - 1);
    for (command, error) in [
        ("JSON.SET d $.t {bad", "at line 1 column 2"),
        ("JSON.SET d $.[ 1", "invalid JSON path"),
        ("JSON.GET d FORMAT EXPAND $", "only the format STRING"),
        (&format!("JSON.SET d $..a {deep}"), "json-depth-max"),
        (&format!("JSON.ARRAPPEND d $.a 1 {deep}"), "json-depth-max"),
        ("JSON.NUMMULTBY d $.a[*] 9223372036854775807", "numeric overflow"),
        ("JSON.MSET d $.t 1 other $.a 2", "created at the root"),
        ("JSON.MSET d $.a {} d $.a[1] 2", "out of range"),
        ("GET d", "WRONGTYPE"),
    ] {
        let mut model = with_document();
        let reply = model.exec(command);
        assert!(reply.starts_with('-') && reply.contains(error), "{command}: {reply}");
        assert!(model.exec("JSON.GET d").ends_with(DOCUMENT), "{command}");
        assert!(model.take_events().is_empty(), "{command}");
    }
}

#[test]
fn only_changes_have_events() {
    with_document().assert_events(&[
        ("JSON.SET d $.t 1", &["json.set d"]),
        ("JSON.SET d $.t 1 NX", &[]),
        ("JSON.ARRAPPEND d $.t 1", &[]),
        ("JSON.MSET d $.t 2 e $ 3", &["json.mset d", "json.mset e"]),
        ("JSON.DEL d $.t", &["json.del d"]),
    ]);
}

#[test]
fn logged_patterns_keep_the_alphabet_of_their_dialect() {
    for (dialect, deleted) in [(command::Dialect::DetailedEvents, ":1"), (command::Dialect::LATEST, ":2")] {
        let mut model = Model::new();
        model.dialect = dialect;
        model.assert_replies(&[
            (r#"JSON.SET d $ ["Émile","émile"]"#, "+OK"),
            ("JSON.DEL d $[?(@=~'(?i)émile')]", deleted),
        ]);
    }
}
