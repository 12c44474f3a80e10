//! Commands as servers log them.

use super::*;

fn translate(dialect: &mut Dialect, line: &str) -> Result<(String, Option<String>), String> {
    let command = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
    let translated = dialect.translate(0, command, UnixMillis(5000))?;
    let commands: Vec<_> = translated.commands.iter().map(|command| command.join(&b' ')).collect();
    Ok((String::from_utf8_lossy(&commands.join(&b'|')).into_owned(), translated.skipped))
}

#[test]
fn times_become_absolute_and_foreign_options_go() {
    let cases = [
        ("set k ex ex 2 nx", "SET k ex PXAT 7000 nx"),
        ("SET k v IFEQ px KEEPTTL", "SET k v IFEQ px KEEPTTL"),
        ("SETEX k 2 v", "SET k v PXAT 7000"),
        ("PSETEX k 2 v", "SET k v PXAT 5002"),
        ("EXPIRE k 2 GT", "PEXPIREAT k 7000 GT"),
        ("EXPIREAT k -2", "PEXPIREAT k 1"),
        ("GETEX k EXAT 9", "GETEX k PXAT 9000"),
        ("MSETEX 1 px 1 XX PX 2", "MSETEX 1 px 1 XX PXAT 5002"),
        ("HEXPIRE h 2 FIELDS 1 fields NX", "HPEXPIREAT h 7000 NX FIELDS 1 fields"),
        ("HSETEX h FIELDS 1 x 1 PXAT 9", "HSETEX h PXAT 9 FIELDS 1 x 1"),
        ("HSETEX h KEEPTTL FIELDS 1 ex 1", "HSETEX h KEEPTTL FIELDS 1 ex 1"),
        ("HPEXPIREAT h 99999999999999 FIELDS 1 f", "HPEXPIREAT h 70368744177663 FIELDS 1 f"),
        ("HSET h fields 1 f v", "HSET h fields 1 f v"),
        ("RESTORE-ASKING k 2 dump", "RESTORE k 5002 dump ABSTTL"),
        ("XADD x KEEPREF MAXLEN = 4 LIMIT 9 1-1 limit acked", "XADD x MAXLEN = 4 1-1 limit acked"),
        ("XADD x IDMP p i MAXLEN = 0 1-1 f v", "XADD x 1-1 f v|XIDMPRECORD x p i 1-1|XTRIM x MAXLEN = 0"),
        ("XADD x ACKED IDMPAUTO p 1-1 f v", "XADD x ACKED 1-1 f v"),
        ("XADD x MAXLEN 9 IDMP p i * f v", ""),
        ("XADD x IDMPAUTO p * f v", ""),
        ("XTRIM x MINID ~ 4 LIMIT 9", "XTRIM x MINID ~ 4 LIMIT 9"),
        ("xackdel x g DELREF IDS 1 1-1", "XACKDEL x g DELREF IDS 1 1-1"),
        ("INCREX nx XX BYINT 2", "INCREX nx BYINT 2"),
        ("json.set j $ 1", "JSON.SET j $ 1"),
    ];
    for (line, expected) in cases {
        assert_eq!(translate(&mut Dialect::default(), line), Ok((expected.into(), None)), "{line}");
    }
}

#[test]
fn a_skipped_key_is_named_once_and_replaces_the_key_it_is_renamed_to() {
    let mut dialect = Dialect::default();
    let named = "NOT taken: \"a\" of database 0, written by \"ARSET\", a command that Sihai lacks";
    assert_eq!(translate(&mut dialect, "ARSET a 0 x"), Ok((String::new(), Some(named.into()))));
    assert_eq!(translate(&mut dialect, "ARSET a 1 y"), Ok((String::new(), None)));
    assert_eq!(translate(&mut dialect, "RENAME a b"), Ok(("DEL b|COPY a b|DEL a".into(), None)));
    assert_eq!(translate(&mut dialect, "COPY b c REPLACE"), Ok(("DEL c|COPY b c".into(), None)));
    assert_eq!(translate(&mut dialect, "RENAME d e"), Ok(("RENAME d e".into(), None)));
    assert!(matches!(translate(&mut dialect, "PHSET p / FIELDS 1 f v"), Ok((_, Some(_)))));
    assert!(matches!(translate(&mut dialect, "ts.add t 1 1"), Ok((_, Some(_)))));
}

#[test]
fn no_empty_filter_takes_the_place_of_a_skipped_one() {
    let mut dialect = Dialect::default();
    let named =
        |key| Some(format!("NOT taken: \"{key}\" of database 0, a Bloom filter that can't be copied"));
    let creation = "BF.INSERT new CAPACITY 100 ERROR 0.01 TIGHTENING 0.5 SEED s EXPANSION 2 ITEMS a";
    assert_eq!(translate(&mut dialect, creation), Ok((String::new(), named("new"))));
    assert_eq!(translate(&mut dialect, "BF.ADD new b"), Ok((String::new(), None)));
    dialect.mark_skipped(b"old");
    assert_eq!(translate(&mut dialect, "BF.MADD old b"), Ok((String::new(), named("old"))));
    assert_eq!(
        translate(&mut dialect, "BF.INSERT own ITEMS seed"),
        Ok(("BF.INSERT own ITEMS seed".into(), None))
    );
}

#[test]
fn a_search_index_is_reported_and_is_no_key() {
    let mut dialect = Dialect::default();
    let (commands, line) = translate(&mut dialect, "_FT._CREATEIFNX a SCHEMA b TEXT").expect("it is valid");
    assert!(
        commands.is_empty() && line.is_some_and(|line| line.contains("\"a\", a change of a search index"))
    );
    assert_eq!(translate(&mut dialect, "RENAME a b"), Ok(("RENAME a b".into(), None)));
}
