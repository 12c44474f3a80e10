//! The recorded messages of a stream, compared with a plain map.

use super::{NOW, ONE, shard, write_during_snapshot};
use base::Rng;
use base::database::streams::{DeduplicationEdit, GroupInfo, MessageKey};
use base::database::{StreamId, Streams};
use proptest::prelude::*;
use std::collections::BTreeMap;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn recorded_messages_match_the_model(seed in any::<u64>()) {
        let (mut keyspace, mut rng, mut model) = (shard(), Rng::new(seed), BTreeMap::new());
        let mut view = keyspace.database(ONE, NOW);
        prop_assert_eq!((view.stream_create(b"s"), view.group_put(b"s", b"g", GroupInfo::default())), (Ok(true), Ok(true)));
        for _ in 0..12 {
            write_during_snapshot(&mut keyspace, |keyspace| {
                // Long enough to split the stream's snapshot.
                let (producer, message) = (vec![rng.below(3) as u8], vec![rng.below(9) as u8; 20_000]);
                let (key, id) = (MessageKey { producer: &producer, message: &message }, StreamId { ms: rng.below(9), sequence: 0 });
                let edit = match rng.below(40) {
                    0 => DeduplicationEdit::Configure(5, 6),
                    1..10 => DeduplicationEdit::Forget(key),
                    _ => DeduplicationEdit::Record(key, id),
                };
                match edit {
                    DeduplicationEdit::Record(..) => _ = model.insert((producer.clone(), message.clone()), id),
                    DeduplicationEdit::Forget(_) => _ = model.remove(&(producer.clone(), message.clone())),
                    _ => model.clear(),
                }
                let mut view = keyspace.database(ONE, NOW);
                assert_eq!(view.stream_deduplicate(b"s", edit), Ok(true));
                let stream = view.stream(b"s").expect("it is a stream").expect("it exists");
                assert_eq!(stream.recorded(key), model.get(&(producer.clone(), message.clone())).copied());
                for wanted in [None, Some(&producer[..])] {
                    let own = model.iter().filter(|((of, _), _)| wanted.is_none_or(|wanted| wanted == of));
                    let (mut expected, mut found) = (own.map(|(_, id)| *id).collect::<Vec<_>>(), Vec::new());
                    expected.sort();
                    stream.walk_recorded(wanted, &mut |_, id| {
                        found.push(id);
                        true
                    });
                    assert_eq!(found, expected);
                    assert!(wanted.is_none_or(|producer| stream.recorded_len(producer) == found.len()));
                }
            });
        }
    }
}
