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
