//! The catalog's commands, outcomes and state: input that decodes re-encodes to the same bytes, and no
//! command sequence breaks an invariant, even on a mutated state.
#![no_main]

use base::codec::{Decode, Encode};
use bytes::Bytes;
use catalog::Catalog;
use catalog::command::{CatalogCommand, CatalogOutcome};
use libfuzzer_sys::fuzz_target;

fn reads_back<T: Decode + Encode>(bytes: &[u8]) -> Option<T> {
    let bytes = Bytes::copy_from_slice(bytes);
    let value = T::from_bytes(bytes.clone()).ok()?;
    assert_eq!(value.to_bytes(), bytes);
    Some(value)
}

fuzz_target!(|input: (Vec<(u16, &[u8])>, Vec<&[u8]>)| {
    let (edits, commands) = input;
    let initial = Catalog::bootstrap(
        &node::Config { shards: 4, ..node::Config::default() }.initial_cluster(),
        1,
        [1, 2],
    );
    let mut state = initial.to_bytes().to_vec();
    for (at, bytes) in edits {
        let at = usize::from(at) % state.len();
        let end = (at + bytes.len()).min(state.len());
        state[at..end].copy_from_slice(&bytes[..end - at]);
    }
    // An older format of the state is re-encoded in the newest one.
    let mut catalog = Catalog::from_bytes(Bytes::from(state)).unwrap_or(initial);
    assert_eq!(reads_back::<Catalog>(&catalog.to_bytes()).as_ref(), Some(&catalog));
    catalog.check();
    for command in commands {
        reads_back::<CatalogOutcome>(command);
        let Some(command) = reads_back::<CatalogCommand>(command) else { continue };
        catalog.apply(command);
        catalog.check();
        let bytes = catalog.to_bytes();
        assert_eq!(Catalog::from_bytes(bytes.clone()).map(|catalog| catalog.to_bytes()), Ok(bytes));
        let _ = (catalog.timing(), catalog.password());
    }
});
