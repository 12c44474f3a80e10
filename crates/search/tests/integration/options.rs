//! Filters, further field types, highlighting and `FT.TAGVALS`.

use super::{Cluster, text, words};
use resp::Protocol;

#[test]
fn a_filter_decides_at_every_write() {
    let mut cluster = Cluster::new(
        2,
        "FILTER `@age > @min && @state != 'gone' || startswith(@__key, 'x')` SCHEMA age NUMERIC min NUMERIC",
    );
    cluster.run(
        "HSET a age 10 min 9 state new; HSET b age 8 min 9 state new; HSET c age 10 min 9; HSET x age 1",
    );
    assert_eq!(cluster.keys("*", ""), "a x");
    cluster.run("HSET a state gone; HSET b age 11");
    assert_eq!(cluster.keys("*", ""), "b x");
    cluster.restart();
    cluster.finish_work();
    assert_eq!((cluster.keys("*", "").as_str(), cluster.status().failures.count), ("b x", 0));
}

#[test]
fn vectors_have_their_declared_type() {
    let doubles = [1.0f64, 3.0].map(|it| it.to_le_bytes().to_vec());
    for (name, [one, three]) in [("FLOAT16", [vec![0, 0x3c], vec![0, 0x42]]), ("FLOAT64", doubles)] {
        let mut cluster =
            Cluster::new(1, &format!("SCHEMA v VECTOR FLAT 6 TYPE {name} DIM 1 DISTANCE_METRIC L2"));
        cluster.run_args(&[b"HSET", b"a", b"v", &three]);
        cluster.run("HSET b v four");
        let args =
            [&words("FT.SEARCH index `*=>[KNN 2 @v $q AS d]` RETURN 1 d PARAMS 2 q")[..], &[&one]].concat();
        assert_eq!(text(&cluster.call(Protocol::Resp2, &args)), "[1 a [d 4]]");
    }
}

#[test]
fn a_shape_is_returned_but_not_searched() {
    let mut cluster = Cluster::new(1, "SCHEMA zone GEOSHAPE FLAT n NUMERIC");
    cluster.run("HSET a zone `POINT(1 2)` n 1");
    assert_eq!(cluster.search("@n:[1 1]", "RETURN 1 zone"), "[1 a [zone POINT(1 2)]]");
    assert!(cluster.search("@zone:[WITHIN $p]", "").contains("GEOSHAPE field `zone`"));
}

#[test]
fn highlighting_marks_the_words_as_they_are_written() {
    let mut cluster = Cluster::new(2, "TOKENIZER unicode SCHEMA t TEXT u TEXT g TAG");
    cluster.run("HSET a t `Running, he runs—ΟΔΟΣ 三体文明` u run g run");
    for (query, options, fields) in [
        ("run", "", "t <b>Running</b>, he <b>runs</b>—ΟΔΟΣ 三体文明 u <b>run</b> g run"),
        ("οδος h* 三体文", "TAGS ( ) RETURN 3 t AS x", "x Running, (he) runs—(ΟΔΟΣ) (三体文)明"),
        ("run", "FIELDS 1 t RETURN 1 u", "u run"),
        ("he|-run", "RETURN 1 u", "u run"),
    ] {
        assert_eq!(cluster.search(query, &format!("HIGHLIGHT {options}")), format!("[1 a [{fields}]]"));
    }
}

#[test]
fn the_tags_are_those_of_the_present_documents() {
    let mut cluster = Cluster::new(1, "SCHEMA g TAG");
    cluster.run("HSET a g Red,blue; HSET b g red; HSET c g gone; HSET d g expired; PEXPIRE d 1");
    cluster.split(0);
    cluster.run("DEL c");
    cluster.now.0 += 10;
    assert_eq!(text(&cluster.call(Protocol::Resp2, &words("FT.TAGVALS index g"))), "[blue red]");
}

#[test]
fn highlighting_leaves_the_text_of_a_json_array() {
    let mut cluster = Cluster::new(1, "ON JSON SCHEMA $.t AS t TEXT $.u AS u TEXT");
    cluster.run(r#"JSON.SET a $ {"t":["run"],"u":"run"}"#);
    assert_eq!(cluster.search("run", "HIGHLIGHT RETURN 2 t u"), r#"[1 a [t ["run"] u <b>run</b>]]"#);
}

#[test]
fn emoji_and_invisible_characters_hide_no_word() {
    let mut cluster = Cluster::new(1, "TOKENIZER unicode SCHEMA t TEXT");
    for (query, marked) in [
        ("pizza", "(pizza)🍕"),
        ("🍕", "pizza(🍕)"),
        ("you", "love❤\u{fe0f}(you)"),
        ("great", "👍🏽(great)"),
        ("cooperate", "(co\u{ad}operate)"),
        ("葛城", "(葛\u{e0100}城)市"),
        ("がき", "(か\u{3099}き)"),
        ("한", "(\u{1112}\u{1161}\u{11ab})\u{1100}\u{1173}\u{11af}"),
    ] {
        cluster.run(&format!("HSET a t {}", marked.replace(['(', ')'], "")));
        assert_eq!(cluster.search(query, "HIGHLIGHT TAGS ( )"), format!("[1 a [t {marked}]]"));
    }
    assert_eq!(cluster.keys("%$p%", "PARAMS 2 p *"), "");
}

#[test]
fn equal_sortable_tags_make_one_group() {
    let mut cluster = Cluster::new(2, "TOKENIZER unicode SCHEMA g TAG SORTABLE");
    cluster.run("HSET a g ΟΔΟΣ; HSET b g οδος; HSET c g café; HSET d g cafe\u{301}");
    let command = words("FT.AGGREGATE index * GROUPBY 1 @g REDUCE COUNT 0 AS n SORTBY 1 @g MAX 10.0");
    assert_eq!(text(&cluster.call(Protocol::Resp2, &command)), "[2 [g café n 2] [g οδοσ n 2]]");
}

#[test]
fn a_stop_word_in_a_parameter_also_counts_with_nostopwords() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT");
    cluster.run("HSET a t will,x; HSET b t bob,x");
    assert_eq!(["$p", "x -$p"].map(|query| cluster.keys(query, "NOSTOPWORDS PARAMS 2 p will")), ["a", "b"]);
}

#[test]
fn an_affix_may_span_several_words() {
    let mut cluster = Cluster::new(1, "TOKENIZER unicode SCHEMA t TEXT");
    cluster.run("HSET a t pizza🍕time; HSET b t time,pizza🍕; HSET c t l’école; HSET d t 华为mate60; HSET e t a🍕theory");
    for (query, keys) in [
        ("pizza🍕*", "a b"),
        ("pizza🍕ti*", "a"),
        ("*za🍕time", "a"),
        ("*za🍕ti*", "a"),
        ("za🍕ti*", ""),
        ("*za🍕ti", ""),
        ("a🍕the*", "e"),
        ("l’éc*", "c"),
        ("’éc*", "c"),
        ("éc’*", ""),
        ("time ’*", ""),
        ("华为mat*", "d"),
        ("华*", "d"),
    ] {
        assert_eq!(cluster.keys(query, ""), keys, "{query}");
    }
}

#[test]
fn the_paths_of_an_index_keep_the_edition_of_its_definition() {
    for (edition, keys) in [("", ["", "", "a"]), ("EDITION 27", ["a", "a", ""])] {
        let fields = "$.l[?(@=~'(?i)^é')] AS l TAG $t AS t TAG";
        let mut cluster = Cluster::new(1, &format!("{edition} ON JSON SCHEMA {fields}"));
        cluster.run(r#"JSON.SET a $ {"l":["Émile"],"t":"plain","$t":"dollar"}"#);
        assert_eq!(["@l:{émile}", "@t:{plain}", "@t:{dollar}"].map(|query| cluster.keys(query, "")), keys);
        assert_eq!(cluster.search("*", "RETURN 1 $t"), "[1 a [$t plain]]");
    }
}
