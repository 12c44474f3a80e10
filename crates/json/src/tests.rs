//! Tests of text, CBOR and paths. The expected results are those of Redis 8.8.

use crate::parse::parse_within;
use crate::path::{Alphabet, BadPath, Path};
use crate::{BadJson, Layout, Precision, TooLong, cbor, format, parse, to_text};
use base::database::documents::{DEPTH_MAX, Json, Node};
use base::meter::Meter;

fn value(text: &str) -> Json {
    parse(text.as_bytes()).expect(text)
}

fn text(value: &dyn Node) -> String {
    String::from_utf8(to_text(value)).expect("text is UTF-8")
}

fn select(document: &str, path: &str) -> Result<String, BadPath> {
    select_in(Alphabet::Unicode, document, path)
}

fn select_in(alphabet: Alphabet, document: &str, path: &str) -> Result<String, BadPath> {
    let (document, path) = (value(document), Path::parse(path.as_bytes(), alphabet)?);
    Ok(path.select(&document)?.iter().map(|found| text(found.node)).collect::<Vec<_>>().join(" "))
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

#[test]
fn numbers_strings_and_the_order_of_members_survive() {
    for (given, shown) in [
        ("[1, 1.0, -0, 1e3, 1e-7, 1e21, 0.1]", "[1,1.0,-0.0,1000.0,1e-7,1e21,0.1]"),
        ("[18446744073709551615,18446744073709551616]", "[18446744073709551615,1.8446744073709552e19]"),
        (r#""\u56db\ud83d\ude00\/\u0001\n""#, r#""四😀/\u0001\n""#),
        (r#"{"b":1,"a":2,"b":3}"#, r#"{"b":3,"a":2}"#),
    ] {
        assert_eq!(text(&value(given)), shown);
        assert!(value(given).size() >= shown.len() as u64);
    }
}

#[test]
fn malformed_text_is_refused_with_its_position() {
    for bad in [&b""[..], b"{", b"[1,]", b"1 2", b"1e999", b"NaN", b"\"\xff\"", br#""\ud800""#, b"'a'"] {
        assert!(matches!(parse(bad), Err(BadJson::Syntax(text)) if text.contains("line 1")), "{bad:?}");
    }
}

#[test]
fn the_limits_are_exact() {
    assert_eq!(value(&nested(DEPTH_MAX)).depth(), DEPTH_MAX);
    assert_eq!(parse(nested(DEPTH_MAX + 1).as_bytes()), Err(BadJson::TooDeep));
    assert_eq!(parse(nested(1_000_000).as_bytes()), Err(BadJson::TooDeep));
    let document = r#"{"a\n":[1,"\u0000",{}]}"#;
    let size = value(document).size();
    assert_eq!(parse_within(document.as_bytes(), size, Meter::NONE), Ok(value(document)));
    assert_eq!(parse_within(document.as_bytes(), size - 1, Meter::NONE), Err(BadJson::TooLarge));
}

#[test]
fn a_layout_adds_white_space_within_a_limit() {
    let (document, layout) =
        (value(r#"{"a":[1,{}],"b":[]}"#), Layout { indent: b">", newline: b"|", space: b"_" });
    let expected = br#"{|>"a":_[|>>1,|>>{}|>],|>"b":_[]|}"#;
    assert_eq!(format(&document, layout, expected.len()), Ok(expected.to_vec()));
    assert_eq!(format(&document, layout, expected.len() - 1), Err(TooLong));
}

#[test]
fn cbor_has_packed_arrays_and_short_floats() {
    let saved = b"\xa3aa\x83\xf9\x3e\x00\x20\xf6ab\xd8\x48\x42\x01\xfeac\xd8\x54\x46\x66\x2e\x00\x42\x19\x14";
    assert_eq!(cbor::decode(saved), Ok(value(r#"{"a":[1.5,-1,null],"b":[1,-2],"c":[0.1,3.0,0.001]}"#)));
    (0..saved.len()).for_each(|length| assert!(cbor::decode(&saved[..length]).is_err()));
    assert_eq!(cbor::decode(&[0x81; 1000]), Err(BadJson::TooDeep));
    assert!(cbor::decode(b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff").is_err());
}

#[test]
fn arrays_of_numbers_are_rounded_to_a_precision() {
    for (precision, shown) in [
        (Precision::Half, "[0.0,3.14,1000.0]"),
        (Precision::Brain, "[1e-9,3.14,1000.0]"),
        (Precision::Single, "[1e-9,3.1415927,1000.0]"),
    ] {
        let mut rounded = value("[1e-9,3.14159265358979,1000]");
        assert!(precision.round_arrays(&mut rounded));
        assert_eq!(text(&rounded), shown);
    }
    assert!(Precision::Half.round_arrays(&mut value("[65519]")));
    assert!(!Precision::Half.round_arrays(&mut value("[65520]")));
}

#[test]
fn paths_select_names_indexes_and_descendants() {
    let document = r#"{"a":[0,1,2,3],"b":{"a":4,"c d":5,"'":6},"名":7}"#;
    for (path, found) in [
        ("$.b.a", "4"),
        ("b.a", "4"),
        (".b['c d',\"a\",'\\'']", "5 4 6"),
        ("['b'].['a']", "4"),
        ("$.名", "7"),
        ("$..a", "[0,1,2,3] 4"),
        ("..[1]", "1"),
        ("$.b.*", "4 5 6"),
        ("$.a[ -1 , 0, 9 ]", "3 0"),
        ("$.a[-9]", "0"),
        ("$.a[1:]", "1 2 3"),
        ("$.a[:-1:2]", "0 2"),
        ("$.a[::99999999999999999999]", "0"),
        ("$.b[0]", ""),
        ("$.a.0", ""),
    ] {
        assert_eq!(select(document, path).as_deref(), Ok(found), "{path}");
    }
}

#[test]
fn filters_compare_any_value_of_one_side_with_any_of_the_other() {
    let document =
        r#"{"max":2,"r":"^B","l":[{"i":1,"n":"Ann","t":[1,5]},{"i":2.0,"n":"Bo"},{"i":3,"n":null}]}"#;
    for (filter, found) in [
        ("@.i == 2", "2.0"),
        ("(@.i<$.max || @.i>2) && @.n", "1 3"),
        ("@.i==3 || @.i==1 && @.n=='Bo'", "3"),
        ("@.t", "1"),
        ("@.t[*] > 4", "1"),
        ("@.t != 1", "1 2.0 3"),
        ("@.n >= 'B'", "2.0"),
        ("@.n == null", "3"),
        ("@.n =~ '(?i)^a\\\\w+'", "1"),
        ("@.n =~ $.r", "2.0"),
        ("@ == $.l[0]", "1"),
    ] {
        assert_eq!(select(document, &format!("$.l[?({filter})].i")).as_deref(), Ok(found), "{filter}");
    }
}

#[test]
fn a_malformed_path_is_refused_with_its_position() {
    for (path, at) in
        [("", 0), ("$.", 2), ("$.a b", 4), ("$[", 2), ("$['a", 4), ("$[::0]", 5), ("$[?(@=~'(')]", 7)]
    {
        assert!(matches!(select("1", path), Err(BadPath::Syntax(found, _)) if found == at), "{path}");
    }
    assert!(select("1", &format!("$[?{}", "(".repeat(100_000))).is_err());
}

#[test]
fn regular_expressions_know_the_characters_of_their_alphabet() {
    let document = r#"["Émile","émile","中文","١٢","a\u00a0b","x1"]"#;
    for (pattern, ascii, unicode) in [
        ("(?i)émile", "émile", "Émile émile"),
        (r"^\\w+$", "x1", "Émile émile 中文 ١٢ x1"),
        (r"\\d$", "x1", "١٢ x1"),
        (r"\\s", "", "a\u{a0}b"),
        (r"\\bmile", "Émile émile", ""),
    ] {
        let path = format!("$[?(@=~'{pattern}')]");
        let found =
            [Alphabet::Ascii, Alphabet::Unicode].map(|it| select_in(it, document, &path).expect(pattern));
        assert_eq!(found.map(|it| it.replace('"', "")), [ascii, unicode], "{pattern}");
    }
    assert_eq!(select(document, r"$[?(@=~'\\p{Han}')]").as_deref(), Ok("\"中文\""));
}

#[test]
fn a_pattern_from_the_document_is_compiled_once() {
    let document = format!(r#"{{"p":["^\\d+$","^\\w$"],"l":[{}"é"]}}"#, r#""--","#.repeat(5000));
    assert_eq!(select(&document, "$.l[?(@=~$.p[*])]").as_deref(), Ok("\"é\""));
}

/// The limits count the bytes of private types of the libraries, so another version of those or of the
/// compiler could move them. Replicas would then disagree on whether a logged command is an error.
#[test]
fn the_size_limits_of_regular_expressions_never_move() {
    let is_accepted = |alphabet, patterns: &[String]| {
        let tests = Vec::from_iter(patterns.iter().map(|pattern| format!("@=~'{pattern}'")));
        Path::parse(format!("$[?({})]", tests.join("||")).as_bytes(), alphabet).is_ok()
    };
    let (letters, words) = (|count| format!("b{{{count}}}"), |count| format!(r"\\w{{{count}}}"));
    for (alphabet, largest, too_large) in [
        (Alphabet::Ascii, vec![letters(8188)], vec![letters(8189)]),
        (Alphabet::Unicode, vec![words(508)], vec![words(509)]),
        (
            Alphabet::Unicode,
            vec![words(400), words(400), letters(112_156)],
            vec![words(400), words(400), letters(112_157)],
        ),
    ] {
        assert!(is_accepted(alphabet, &largest) && !is_accepted(alphabet, &too_large), "{largest:?}");
    }
    assert!(!is_accepted(Alphabet::Unicode, &[r"(?i)[\\S]".repeat(100_000)]));
}

#[test]
fn a_path_with_exponentially_many_matches_is_stopped() {
    assert_eq!(select(&nested(100), &format!("${}", "..*".repeat(10))), Err(BadPath::TooCostly));
    assert_eq!(select(&nested(100), &format!("${}", "[0,0]".repeat(90))), Err(BadPath::TooCostly));
}
