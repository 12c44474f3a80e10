//! The query language, the options of `FT.SEARCH`, and scores.

use super::{Cluster, text, words};
use resp::Protocol;
use search::Schema;

fn books(shards: usize) -> Cluster {
    let mut cluster = Cluster::new(
        shards,
        "PREFIX 1 b SCHEMA title TEXT WEIGHT 2 SORTABLE body TEXT tags TAG INDEXMISSING year NUMERIC place GEO",
    );
    cluster.run(
        r"HSET b1 title `The Running Man` body `A man runs for his life` tags `Thriller, sci-fi` year 1982;
          HSET b2 title `dune` body `Life on a desert planet` tags sci-fi year 1965 place 2.35,48.85;
          HSET b3 title `Man and Boy` body `e\-mail, and the life of a man` tags `family saga` year 1999;
          HSET b4 title 三体 body `地球往事：三体文明的Game` year -5.5 place 116.4,39.9;
          HSET other title man; SET b5 man",
    );
    cluster
}

#[track_caller]
fn assert_keys(cluster: &mut Cluster, options: &str, cases: &[(&str, &str)]) {
    for (query, keys) in cases {
        assert_eq!(cluster.keys(query, options), *keys, "{query}");
    }
}

#[test]
fn words_match_by_stem_affix_and_position() {
    let cases = [
        ("*", "b1 b2 b3 b4"),
        ("MAN life", "b1 b3"),
        ("@title:life", ""),
        ("@title|body:(dune | boy)", "b2 b3"),
        ("run", "b1"),
        ("planets", "b2"),
        ("the", ""),
        ("the dune", "b2"),
        ("\"running man\"", "b1"),
        ("\"man running\"", ""),
        ("\"life of a man\"", "b3"),
        ("des*", "b2"),
        ("*anet", "b2"),
        ("*unn*", "b1"),
        ("w'd?n*'", "b2"),
        ("%dume%", "b2"),
        (r"e\-mail", "b3"),
        ("mail", ""),
        ("life ~desert", "b1 b2 b3"),
    ];
    assert_keys(&mut books(3), "DIALECT 2", &cases);
    assert_keys(&mut books(1), "VERBATIM", &[("run", ""), ("runs", "b1")]);
}

#[test]
fn chinese_is_found_without_a_dictionary() {
    let cases = [
        ("三体", "b4"),
        ("文明", "b4"),
        ("球", "b4"),
        ("三体文明", "b4"),
        ("game", "b4"),
        ("体三", ""),
        ("事三", ""),
    ];
    assert_keys(&mut books(1), "", &cases);
}

#[test]
fn wide_punctuation_ends_words_and_attached_letters_are_no_stop_words() {
    let mut cluster = Cluster::new(1, "SCHEMA text TEXT");
    cluster.run("HSET a text 支持Redis、MySQL等; HSET b text `“Redis” the\u{3000}ｶﾀｶﾅ`; HSET c text 维生素C; HSET d text 维生素A");
    let cases = [("redis", "a b"), ("Redis、MySQL", "a"), ("ｶﾀ", "b"), ("维生素A", "d"), ("维生素", "c d")];
    assert_keys(&mut cluster, "", &cases);
}

#[test]
fn tags_numbers_and_places_match() {
    let cases = [
        (r"@tags:{sci\-fi}", "b1 b2"),
        ("@tags:{THRILLER | family saga}", "b1 b3"),
        ("@tags:{fam*}", "b3"),
        ("@tags:{$tag}", "b1 b2"),
        ("ismissing(@tags)", "b4"),
        ("@year:[1965 1982]", "b1 b2"),
        ("@year:[(1965 +inf]", "b1 b3"),
        ("@year:[-inf ($year]", "b2 b4"),
        ("@year:[-5.5]", "b4"),
        ("@year>=1982 @year!=1999", "b1"),
        ("@place:[2.3 48.8 20 km]", "b2"),
        ("-@year:[0 inf] | dune", "b2 b4"),
    ];
    assert_keys(&mut books(3), "PARAMS 4 tag sci-fi year 1982 DIALECT 2", &cases);
    assert_keys(&mut books(2), "FILTER year 1960 1990 INKEYS 2 b2 b3", &[("life", "b2")]);
}

#[test]
fn dialects_differ_in_precedence() {
    let mut cluster = books(1);
    for (query, first, second) in [
        ("-desert man", "b1 b2 b3 b4", "b1 b3"),
        ("@title:man life", "", "b1 b3"),
        ("@year:[1999 1999] man | dune", "b3", "b2 b3"),
    ] {
        assert_eq!([cluster.keys(query, ""), cluster.keys(query, "DIALECT 2")], [first, second], "{query}");
    }
}

#[test]
fn results_are_sorted_paged_and_projected() {
    let mut cluster = books(3);
    for (options, reply) in [
        ("SORTBY year DESC LIMIT 1 2 RETURN 1 year", "[4 b1 [year 1982] b2 [year 1965]]"),
        ("SORTBY title LIMIT 0 3 NOCONTENT", "[4 b2 b3 b1]"),
        ("SORTBY tags DESC NOCONTENT", "[4 b2 b3 b1 b4]"),
        ("LIMIT 3 9 RETURN 4 tags title AS name", "[4 b4 [name 三体]]"),
        ("LIMIT 0 0", "[4]"),
        ("LIMIT 9 9", "[4]"),
    ] {
        assert_eq!(cluster.search("*", options), reply, "{options}");
    }
    let reply =
        cluster.call(Protocol::Resp3, &words("FT.SEARCH index @year:[1965] WITHSCORES RETURN 1 title"));
    assert_eq!(
        text(&reply),
        "{attributes: [], format: STRING, results: [{id: b2, score: 1, extra_attributes: {title: dune}, values: []}], \
         total_results: 1, warning: []}"
    );
}

#[test]
fn scores_are_bm25_over_all_shards() {
    for shards in [1, 4] {
        let mut cluster = Cluster::new(shards, "SCHEMA body TEXT");
        cluster.run("HSET a body `x x y`; HSET b body `x z z z z`; HSET c body y; HSET d body `w w w`");
        let reply = cluster.search("x", "WITHSCORES NOCONTENT");
        let parts: Vec<&str> = reply.trim_matches(['[', ']']).split(' ').collect();
        // Two of four documents have the word, and the average length is 3.
        let bm25 =
            |count: f64, length: f64| 2f64.ln() * count * 2.2 / (count + 1.2 * (0.25 + 0.75 * length / 3.0));
        assert_eq!([parts[0], parts[1], parts[3]], ["2", "a", "b"]);
        for (score, expected) in [(parts[2], bm25(2.0, 3.0)), (parts[4], bm25(1.0, 5.0))] {
            assert!((score.parse::<f64>().expect("a number") - expected).abs() < 1e-12, "{reply}");
        }
    }
}

#[test]
fn documents_are_indexed_by_path() {
    let definition =
        "ON JSON SCHEMA $.name AS name TEXT $.tags[*] AS tags TAG $.sizes AS size NUMERIC $.new AS new TAG";
    let mut cluster = Cluster::new(2, definition);
    cluster.run(
        r#"JSON.SET a $ {"name":"boot","tags":["x,y","z"],"sizes":[38,44],"new":true};
           JSON.SET b $ {"name":"shoe","tags":[],"sizes":40,"new":null};
           JSON.SET c $ {"name":7}; HSET d name boot"#,
    );
    let cases = [
        ("*", "a b"),
        (r"@tags:{x\,y}", "a"),
        ("@tags:{x}", ""),
        ("@size:[41 50]", "a"),
        ("@new:{true}", "a"),
    ];
    assert_keys(&mut cluster, "", &cases);
    assert_eq!(cluster.search("shoe", ""), r#"[1 b [$ {"name":"shoe","tags":[],"sizes":40,"new":null}]]"#);
    assert_eq!(cluster.search("boot", "RETURN 2 tags $.sizes"), "[1 a [tags x,y $.sizes [38,44]]]");
    assert_eq!(cluster.search("boot", "RETURN 1 tags DIALECT 3"), r#"[1 a [tags ["x,y","z"]]]"#);
    cluster.run(r#"JSON.ARRAPPEND b $.tags "z"; JSON.DEL a $.tags"#);
    assert_eq!(cluster.keys("@tags:{z}", ""), "b");
    let failures = cluster.status().failures;
    assert_eq!((failures.count, &failures.key[..]), (1, &b"c"[..]));
}

#[test]
fn errors_name_their_cause() {
    let (mut cluster, deep, long) = (books(1), "(".repeat(300), "x|".repeat(70_000));
    for (query, options, error) in [
        ("(man", "", "Syntax error at offset 4"),
        ("@nothing:x", "DIALECT 2", "Unknown field at offset 9 near nothing"),
        ("@year:{1}", "", "`year` is a NUMERIC field"),
        ("@year:[1 x]", "", "Invalid numeric value (x)"),
        ("$word", "DIALECT 2", "No such parameter `word`"),
        ("man", "SUMMARIZE", "SUMMARIZE is not supported"),
        ("man", "LIMT 0 1", "Unknown argument `LIMT`"),
        ("man", "SORTBY nothing", "Property `nothing`"),
        ("man", "RETURN 3 title", "its count is 3"),
        ("man", "LIMIT 0 1000001", "search-results-max"),
        ("man=>{$slop: 1}", "", "$slop here is not supported"),
        (&deep, "", "search-depth-max"),
        (&long, "", "search-terms-max"),
    ] {
        let reply = cluster.search(query, options);
        assert!(reply.starts_with("ERR ") && reply.contains(error), "{options}: {reply}");
    }
    for (definition, error) in [
        ("PREFIX 1 a", "No schema found"),
        ("SCHEMA a TEXT a TAG", "Duplicate field"),
        ("SCHEMA a TXT", "'TXT' is not TEXT"),
        ("SCHEMA a TEXT WEIGHT -1", "WEIGHT"),
        ("TOKENIZER x SCHEMA a TEXT", "basic or unicode"),
        ("FILTER @a> SCHEMA a TEXT", "Syntax error"),
        ("SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2", "'INT8'"),
        ("SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 40000 DISTANCE_METRIC L2", "search-dimensions-max"),
        ("SCHEMA v VECTOR HNSW 4 TYPE FLOAT32 DIM 2", "DISTANCE_METRIC"),
    ] {
        let reply = Schema::parse(&words(definition)).expect_err(definition).to_string();
        assert!(reply.contains(error), "{definition}: {reply}");
    }
}

#[test]
fn a_parameter_never_widens_a_query() {
    let mut cluster = Cluster::new(2, "SCHEMA owner TEXT kind TAG");
    cluster.run(
        "HSET a owner Will kind note; HSET b owner Smith kind note; HSET c owner `will smith` kind note",
    );
    for (query, value, keys) in [
        ("@owner:$u @kind:{note}", "will", "a c"),
        ("@owner:$u @kind:{note}", "the", ""),
        ("-@owner:$u @kind:{note}", "will", "b"),
        ("@owner:$u @kind:{note}", "will，smith", "c"),
        ("@owner:$u @kind:{note}", "，", ""),
        ("@owner:$u*", "``", ""),
        ("@kind:{$u*}", "``", ""),
    ] {
        assert_eq!(cluster.keys(query, &format!("DIALECT 2 PARAMS 2 u {value}")), keys, "{query} {value}");
    }
}

#[test]
fn a_minus_before_a_digit_never_selects_the_word_itself() {
    let mut cluster = Cluster::new(2, "SCHEMA t TEXT");
    cluster.run("HSET a t `monitor 4k`; HSET b t `monitor 27`; HSET c t `at -27 degrees`; HSET d t covid-19");
    let cases =
        [("monitor -4k", "b"), ("monitor -27", ""), ("-27", "c"), ("monitor -(27)", "a"), ("covid-19", "d")];
    ["DIALECT 1", "DIALECT 2"].into_iter().for_each(|dialect| assert_keys(&mut cluster, dialect, &cases));
}

#[test]
fn only_the_unicode_tokenizer_has_the_rules_of_unicode() {
    for (language, text, query) in [
        ("arabic", "كتاب، قلم", "كتاب"),
        ("english", "ΟΔΟΣ", "οδος"),
        ("english", "ΟΔΟΣ", "@g:{οδος}"),
        ("french", "café", "cafe\u{301}"),
        ("french", "CAFE\u{301}S", "café*"),
        ("turkish", "IŞIK İzmir", "ışık izmir"),
        ("english", "किताब। कलम", "किताब"),
        ("english", "\u{feff}word", "word"),
        ("english", "か\u{3099}く", "がく"),
    ] {
        for (tokenizer, keys) in [("", ""), ("TOKENIZER unicode", "a")] {
            let mut cluster =
                Cluster::new(1, &format!("{tokenizer} LANGUAGE {language} SCHEMA t TEXT t AS g TAG"));
            cluster.run(&format!("HSET a t `{text}`"));
            assert_eq!(cluster.keys(query, "VERBATIM"), keys, "{query} {tokenizer}");
        }
    }
}

#[test]
fn infinity_can_be_excluded_and_any_word_of_a_tag_can_be_a_parameter() {
    let mut cluster = Cluster::new(1, "SCHEMA n NUMERIC g TAG");
    cluster.run("HSET a n inf g `x y`; HSET b n -inf g `$5 y`");
    let cases = [("@n>inf", ""), ("@n<-inf", ""), ("@n>=inf", "a"), ("@g:{$p y}", "a"), ("@g:{$5 y}", "b")];
    assert_keys(&mut cluster, "DIALECT 2 PARAMS 2 p x", &cases);
}

#[test]
fn a_pattern_may_span_several_words() {
    let mut cluster = Cluster::new(3, "TOKENIZER unicode SCHEMA t TEXT u TEXT");
    cluster.run(
        "HSET a t 我爱中华人民共和国; HSET b t `华人 人民` u 中华人民; HSET c t 新iPhone手机; HSET d t l’école;
         HSET e t pizza🍕time; HSET f t `iphone5s the，end`; HSET g t 北京，大学。",
    );
    let cases = [
        ("@t:w'*华人民*'", "a"),
        ("w'*华人民*'", "a b"),
        ("w'中华*国'", "a"),
        ("w'华?民'", "a b"),
        ("w'华??民'", ""),
        ("w'*民人*'", ""),
        ("w'?????????'", "a c"),
        ("w'iphone??'", "c f"),
        ("w'*phone手?'", "c"),
        ("w'phone手?'", ""),
        ("w'l’éc*'", "d"),
        ("w'*za🍕t?me'", "e"),
        ("w'北京*'", "g"),
        ("w'京?' | w'北京?大学' | w'北*学' | %北京大学%", ""),
        ("w'北?，*学'", "g"),
        ("w'th?，e*'", "f"),
        ("-w'*华人民*' w'*人*'", ""),
        ("%中华入民共和国%", "a"),
        ("%中化入民共和国%", ""),
        ("%%中化入民共和国%%", "a"),
        ("%iphome手机%", "c"),
        ("%l’ecole%", "d"),
    ];
    assert_keys(&mut cluster, "DIALECT 2", &cases);
    assert_eq!(
        cluster.search("w'*爱中华*'", "HIGHLIGHT TAGS ( ) DIALECT 2"),
        "[1 a [t 我(爱中华)人民共和国]]"
    );
}

#[test]
fn a_backslash_escapes_only_punctuation_in_tags_and_parameters() {
    let mut cluster = Cluster::new(2, "SCHEMA g TAG t TEXT");
    cluster.run(r"HSET a g a@b.org t e\-mail; HSET b g corp\ann; HSET c g corpann; HSET d g a\@b");
    for (query, value, keys) in [
        ("@g:{$p}", r"a\@b\.org", "a"),
        ("@g:{$p}", "a@b.org", "a"),
        ("@g:{$p}", r"corp\ann", "b"),
        ("@g:{$p}", r"a\\@b", "d"),
        ("@t:$p", r"e\-mail", "a"),
        (r#"@g:{"corp\ann"}"#, "x", "b"),
        (r"@g:{corp\\ann}", "x", "b"),
    ] {
        assert_eq!(cluster.keys(query, &format!("DIALECT 2 PARAMS 2 p {value}")), keys, "{query} {value}");
    }
}

#[test]
fn tags_rank_the_matches_that_they_tell_apart() {
    let mut cluster = Cluster::new(3, "SCHEMA g TAG t TEXT");
    cluster.run("HSET a g red t x; HSET b g red t x; HSET c g blue t x; HSET d g red,blue t x");
    for (query, reply) in [
        ("@g:{red | blue}", "[4 d c a b]"),
        ("x ~@g:{blue}", "[4 c d a b]"),
        ("(@g:{red})=>{$weight: 9} | @g:{blue}", "[4 d a b c]"),
    ] {
        assert_eq!(cluster.search(query, "NOCONTENT DIALECT 2"), reply, "{query}");
    }
}

#[test]
fn only_sortable_text_of_hashes_is_sorted_without_case() {
    let mut hashes = Cluster::new(2, "SCHEMA t TEXT SORTABLE");
    hashes.run("HSET a t Mast; HSET b t maße; HSET c t MARS");
    assert_eq!(hashes.search("*", "SORTBY t NOCONTENT"), "[3 c b a]");
    let mut documents = Cluster::new(2, "ON JSON SCHEMA $.t AS t TEXT SORTABLE");
    documents.run(r#"JSON.SET a $ {"t":"apple"}; JSON.SET b $ {"t":"Zebra"}"#);
    assert_eq!(documents.search("*", "SORTBY t NOCONTENT"), "[2 b a]");
}
