//! `FT.AGGREGATE`.

use super::{Cluster, text, words};
use resp::Protocol;

/// The reply to a pipeline over all orders, which must not depend on the number of shards.
fn aggregate(steps: &str) -> String {
    let [one, several] = [1, 4].map(|shards| {
        let mut cluster = Cluster::new(shards, "SCHEMA city TAG price NUMERIC");
        cluster.run(
            "HSET a city Oslo price 10 note x; HSET b city Oslo price 30; HSET c city Rome price 5;
             HSET d city Rome price 5; HSET e city Rome price 20; HSET f price 1",
        );
        text(&cluster.call(Protocol::Resp2, &words(&format!("FT.AGGREGATE index * {steps}"))))
    });
    assert_eq!(one, several, "{steps}");
    one
}

#[test]
fn reducers_combine_the_shards_groups() {
    for (reducer, oslo, rome) in [
        ("COUNT 0", "2", "3"),
        ("COUNT_DISTINCT 1 @price", "2", "2"),
        ("SUM 1 @price", "40", "30"),
        ("AVG 1 @price", "20", "10"),
        ("MIN 1 @price", "10", "5"),
        ("MAX 1 @price", "30", "20"),
        ("STDDEV 1 @price", "14.1421356237", "8.66025403784"),
        ("QUANTILE 2 @price 0.5", "10", "5"),
        ("TOLIST 1 @price", "[10 30]", "[5 20]"),
        ("FIRST_VALUE 4 @__key BY @price DESC", "b", "e"),
    ] {
        let reply =
            aggregate(&format!("FILTER exists(@city) GROUPBY 1 @city REDUCE {reducer} AS x SORTBY 1 @city"));
        assert_eq!(reply, format!("[2 [city Oslo x {oslo}] [city Rome x {rome}]]"), "{reducer}");
    }
}

#[test]
fn steps_run_in_order() {
    for (steps, reply) in [
        ("LOAD 1 @note LIMIT 0 2", "[6 [note x] []]"),
        ("FILTER @price==1 APPLY 2^62 AS x", "[1 [price 1 x 4611686018427387904]]"),
        ("FILTER @price==1 APPLY 2^40+0.5 AS x", "[1 [price 1 x 1099511627776.5]]"),
        ("LOAD * LIMIT 5 1", "[6 [price 1]]"),
        ("APPLY `@price * 2 + 1` AS x FILTER `@x > 21 && @city == 'Oslo'`", "[1 [price 30 x 61 city Oslo]]"),
        ("SORTBY 4 @price DESC @city ASC MAX 2", "[6 [price 30 city Oslo] [price 20 city Rome]]"),
        ("SORTBY 1 @price LIMIT 1 2 GROUPBY 0 REDUCE SUM 1 @price AS sum", "[1 [sum 10]]"),
        (
            "GROUPBY 1 @price REDUCE COUNT 0 AS n GROUPBY 1 @n REDUCE COUNT 0 AS m SORTBY 1 @n",
            "[2 [n 1 m 4] [n 2 m 1]]",
        ),
        (
            "FILTER @price==20 APPLY `format('%s!', upper(substr(@city, 0, 2)))` AS x",
            "[1 [price 20 city Rome x RO!]]",
        ),
        ("FILTER @price==1 APPLY `year(86400 * 366) + dayofmonth(86400 * 366)` AS x", "[1 [price 1 x 1973]]"),
    ] {
        assert_eq!(aggregate(steps), reply, "{steps}");
    }
}

#[test]
fn errors_name_their_cause() {
    for (steps, error) in [
        ("GROUPBY 1 @city SORTBY 1 @price", "Property `price` not loaded"),
        ("GROUPBY 0 REDUCE MEDIAN 1 @price", "No such reducer: MEDIAN"),
        ("GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @price 1", "RANDOM_SAMPLE is not supported"),
        ("APPLY timefmt(@price) AS x", "'timefmt' is not supported"),
        ("APPLY `1 +` AS x", "Syntax error"),
        ("WITHCURSOR COUNT 0", "a positive whole number"),
    ] {
        let reply = aggregate(steps);
        assert!(reply.starts_with("ERR ") && reply.contains(error), "{steps}: {reply}");
    }
}

#[test]
fn dates_hold_before_1970_and_far_ahead() {
    // The last is a time in microseconds, which users pass by mistake.
    for (time, date) in [
        ("951782400", "2000/1/29/59"),
        ("-1", "1969/11/31/364"),
        ("4107542400", "2100/2/1/59"),
        ("1262278080000000", "40001970/0/1/0"),
    ] {
        let parts = ["year", "monthofyear", "dayofmonth", "dayofyear"]
            .map(|part| format!("{part}({time})"))
            .join(",");
        let steps = format!("FILTER @price==1 APPLY `format('%s/%s/%s/%s', {parts})` AS x");
        assert_eq!(aggregate(&steps), format!("[1 [price 1 x {date}]]"));
    }
}

#[test]
fn a_sortable_field_of_hashes_is_grouped_in_lower_case() {
    let mut cluster = Cluster::new(3, "SCHEMA c TAG SORTABLE c AS u TAG SORTABLE UNF");
    cluster.run("HSET a c Red; HSET b c red; HSET c c RED");
    for (steps, reply) in [
        ("GROUPBY 1 @c REDUCE COUNT 0 AS n", "[1 [c red n 3]]"),
        ("GROUPBY 0 REDUCE COUNT_DISTINCT 1 @c AS n", "[1 [n 1]]"),
        ("GROUPBY 1 @u", "[3 [u RED] [u Red] [u red]]"),
        ("LOAD 1 @c GROUPBY 1 @c", "[3 [c RED] [c Red] [c red]]"),
    ] {
        assert_eq!(
            text(&cluster.call(Protocol::Resp2, &words(&format!("FT.AGGREGATE index * {steps}")))),
            reply
        );
    }
}

#[test]
fn dialect_3_loads_all_matches_of_a_path() {
    let mut cluster = Cluster::new(2, "ON JSON SCHEMA $.t[*] AS t TAG $.n[*] AS n NUMERIC");
    cluster.run(r#"JSON.SET a $ {"t":["x","y"],"n":[4,5]}"#);
    for (dialect, reply) in [(2, "[1 [t x n 4 m 5]]"), (3, r#"[1 [t ["x","y"] n [4,5] m 5]]"#)] {
        let command = format!("FT.AGGREGATE index * LOAD 2 @t @n APPLY @n+1 AS m DIALECT {dialect}");
        assert_eq!(text(&cluster.call(Protocol::Resp2, &words(&command))), reply);
    }
}

#[test]
fn rows_with_an_empty_list_form_the_group_without_a_key() {
    assert_eq!(aggregate("APPLY split('') AS s GROUPBY 1 @s REDUCE COUNT 0 AS n"), "[1 [s Null n 6]]");
}

#[track_caller]
fn assert_replies(cluster: &mut Cluster, cases: &[(&str, &str)]) {
    for (steps, reply) in cases {
        let command = format!("FT.AGGREGATE index * {steps}");
        assert_eq!(text(&cluster.call(Protocol::Resp2, &words(&command))), *reply, "{steps}");
    }
}

#[test]
fn every_step_sees_sortable_text_of_hashes_folded_until_it_is_loaded() {
    let mut cluster = Cluster::new(3, "SCHEMA c TAG SORTABLE");
    cluster.run("HSET a c Zug; HSET b c Straße; HSET c c STRASSE; HSET d c aue");
    let cases = [
        ("FILTER @c=='zug'", "[1 [c zug]]"),
        ("FILTER @c=='zug' LOAD 1 @c", "[1 [c Zug]]"),
        ("LOAD 1 @c FILTER @c=='zug'", "[0]"),
        ("SORTBY 1 @c MAX 1", "[4 [c aue]]"),
        ("GROUPBY 1 @c REDUCE COUNT 0 AS n", "[3 [c aue n 1] [c strasse n 2] [c zug n 1]]"),
        ("APPLY substr(@c,0,3) AS p GROUPBY 1 @p", "[3 [p aue] [p str] [p zug]]"),
        ("GROUPBY 0 REDUCE TOLIST 1 @c AS all", "[1 [all [aue strasse zug]]]"),
    ];
    assert_replies(&mut cluster, &cases);
}

#[test]
fn arrays_are_grouped_by_their_text_unless_sortable_or_from_dialect_3() {
    let definition = "ON JSON SCHEMA $.n AS n NUMERIC $.t AS t TAG $.t AS s TAG SORTABLE";
    let mut cluster = Cluster::new(2, definition);
    cluster.run(r#"JSON.SET a $ {"n":[4,5],"t":["x","y"]}; JSON.SET b $ {"n":[4,6],"t":["x","z"]}"#);
    let cases = [
        ("GROUPBY 1 @n", "[2 [n [4,5]] [n [4,6]]]"),
        ("APPLY @n+1 AS n GROUPBY 1 @n", "[1 [n 5]]"),
        ("GROUPBY 1 @n DIALECT 3", "[1 [n 4]]"),
        ("GROUPBY 1 @t", r#"[2 [t ["x","y"]] [t ["x","z"]]]"#),
        ("GROUPBY 1 @t DIALECT 3", "[1 [t x]]"),
        ("LOAD 3 $.t AS p GROUPBY 1 @p DIALECT 3", "[1 [p x]]"),
        ("GROUPBY 1 @s", "[1 [s x]]"),
        ("LOAD 1 @s LIMIT 0 1 DIALECT 3", r#"[2 [s [["x","y"]]]]"#),
    ];
    assert_replies(&mut cluster, &cases);
}

#[test]
fn groups_without_a_key_or_without_values_are_those_of_redis() {
    let mut cluster = Cluster::new(2, "SCHEMA city TAG n NUMERIC");
    cluster.run("HSET a city Oslo n 3; HSET b city Rome; HSET c n 1");
    let cases = [
        ("GROUPBY 1 @city SORTBY 1 @city MAX 2", "[3 [city Null] [city Oslo]]"),
        ("GROUPBY 1 @city REDUCE MIN 1 @n AS x FILTER @x>5", "[1 [city Rome x inf]]"),
        ("GROUPBY 1 @city REDUCE MAX 1 @n AS x FILTER @x<0", "[1 [city Rome x -inf]]"),
        ("GROUPBY 1 @city REDUCE SUM 1 @n AS x FILTER @x<2", "[1 [city Null x 1]]"),
        ("GROUPBY 1 @city REDUCE AVG 1 @n AS x SORTBY 2 @x DESC MAX 1", "[3 [city Oslo x 3]]"),
        ("FILTER @city=='Rome' GROUPBY 0 REDUCE QUANTILE 2 @n 0.5 AS x", "[1 [x nan]]"),
        ("FILTER @n==1 APPLY upper(@n) AS x", "[1 [n 1 x Null]]"),
        (r"FILTER @n==1 APPLY 'a\b\'' AS x", r"[1 [n 1 x a\b']]"),
        ("LIMIT 0 0 SORTBY 1 @n MAX 2", "[3]"),
    ];
    assert_replies(&mut cluster, &cases);
}
