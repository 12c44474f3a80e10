//! The payload of FUNCTION DUMP and FUNCTION RESTORE.

use base::meter::{Account, Allowance, Meter, request_bytes_max};
use bytes::Bytes;
use catalog::state::scripts::LibraryRecord;
use keyspace::rdb;

/// The RDB opcode before a library's source in a FUNCTION DUMP payload.
const LIBRARY: u8 = 245;
/// The RDB type byte of a string.
const STRING: u8 = 0;

/// The FUNCTION DUMP payload of these libraries.
pub(crate) fn dump_libraries<'a>(libraries: impl Iterator<Item = &'a LibraryRecord>) -> Vec<u8> {
    let mut all = Vec::new();
    for library in libraries {
        all.push(LIBRARY);
        let dump = rdb::dump_string(&library.code);
        // Strip the type byte and the string dump's own footer.
        all.extend_from_slice(&dump[1..dump.len() - rdb::DUMP_FOOTER_BYTES]);
    }
    rdb::seal(all)
}

/// Extracts the libraries' sources from a FUNCTION DUMP payload. The payload may be compressed. The
/// decompressed sources must fit the size limit of one request under `allowance`.
pub(crate) fn libraries_in_dump(
    payload: &[u8],
    allowance: Option<Allowance>,
) -> Result<Vec<Bytes>, std::borrow::Cow<'static, str>> {
    let (_, mut rest) = rdb::unseal(payload).map_err(|_| "ERR DUMP payload version or checksum are wrong")?;
    let account = allowance.map(|it| Account::new(Allowance { growth_bytes: request_bytes_max(it), ..it }));
    let mut texts = Vec::new();
    while let [kind, after @ ..] = rest {
        if *kind != LIBRARY {
            return Err("ERR given type is not a function".into());
        }
        rest = after;
        rdb::charge_first_string(rest, Meter::of(&account))
            .map_err(|it| command::Error::Overdraft(it).to_string())?;
        match rdb::read_value(STRING, &mut rest) {
            Ok(rdb::Value::String(text)) => texts.push(text.into()),
            _ => return Err("ERR failed loading the given functions payload".into()),
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::{LibraryRecord, dump_libraries, libraries_in_dump};

    #[test]
    fn a_dump_restores_its_sources_unless_it_is_damaged() {
        let library =
            |code: &'static str| LibraryRecord { name: code.into(), code: code.into(), functions: vec![] };
        let mut dump = dump_libraries([library("one"), library("two")].iter());
        assert_eq!(libraries_in_dump(&dump, None), Ok(vec!["one".into(), "two".into()]));
        dump[3] ^= 1;
        assert!(libraries_in_dump(&dump, None).is_err());
    }
}
