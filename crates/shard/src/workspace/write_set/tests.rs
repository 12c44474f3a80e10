use super::{Action, Mutation, edits};
use crate::workspace::apply;
use base::database::documents::{Change, Edit, Json};
use base::database::filters::{FilterEdit, FilterOptions};
use base::database::streams::{
    ConsumerInfo, DeduplicationEdit, Fields, GroupInfo, MessageKey, PendingEntry, StreamInfo,
};
use base::database::{EventClass, Expiry, StreamId};
use base::text::hex;
use base::{DatabaseId, UnixMillis};

const DATABASE: DatabaseId = DatabaseId(2);

/// Every action with its encoding, which follows the database and the key.
fn actions() -> Vec<(Action<'static>, &'static str)> {
    let id = |ms| StreamId { ms, sequence: 2 };
    let at = Some(UnixMillis(300));
    let info = StreamInfo { last_id: id(5), max_deleted_id: id(4), entries_added: 6 };
    let consumer = ConsumerInfo { seen_at: UnixMillis(7), active_at: Some(UnixMillis(8)), pending: 0 };
    let pending =
        PendingEntry { consumer: Some(b"c"[..].into()), delivered_at: UnixMillis(9), deliveries: 3 };
    vec![
        (Action::Put { value: b"\0\x01v", expires_at: at }, "01 ad02 03 000176"),
        (Action::PutString { value: b"v", expiry: Expiry::Keep }, "02 00 0176"),
        (Action::PutString { value: b"v", expiry: Expiry::Clear }, "02 01 0176"),
        (Action::PutString { value: b"v", expiry: Expiry::At(UnixMillis(300)) }, "02 ae02 0176"),
        (Action::Splice { offset: 300, part: b"p" }, "03 ac02 0170"),
        (Action::Remove, "04"),
        (Action::SetExpiry { at }, "05 ad02"),
        (Action::SetExpiry { at: None }, "05 00"),
        (Action::SetUsage { idle_ms: Some(4), frequency: None }, "06 05 00"),
        (Action::Rename { to: b"t" }, "07 0174"),
        (Action::Copy { into: DatabaseId(3), to: b"t" }, "08 03 0174"),
        (Action::ListInsert { at: 1, elements: vec![b"a", b"b"] }, "09 01 02 0161 0162"),
        (Action::ListRemove { from: 1, count: 2 }, "0a 01 02"),
        (Action::ListReplace { at: 1, element: b"a" }, "0b 01 0161"),
        (Action::SetAdd { members: vec![b"a"] }, "0c 01 0161"),
        (Action::SetRemove { members: vec![b"a"] }, "0d 01 0161"),
        (Action::HashSet { fields: vec![(b"f", b"v")], expiry: Expiry::Clear }, "0e 01 01 0166 0176"),
        (Action::HashRemove { fields: vec![b"f"] }, "0f 01 0166"),
        (Action::HashSetExpiry { field: b"f", at }, "10 0166 ad02"),
        (Action::SortedSetPut { members: vec![(b"a", 1.5)] }, "11 01 0161 000000000000f83f"),
        (Action::SortedSetRemove { members: vec![b"a"] }, "12 01 0161"),
        (Action::StreamCreate, "13"),
        (Action::StreamAppend { id: id(1), fields: Fields::packed(b"xy") }, "14 01 02 02 7879"),
        (Action::StreamRemove { ids: vec![id(1)] }, "15 01 01 02"),
        (Action::StreamTrim { count: 3 }, "16 03"),
        (Action::StreamSetInfo { info }, "17 05 02 04 02 06"),
        (
            Action::GroupPut { group: b"g", info: GroupInfo { last_delivered: id(1), entries_read: None } },
            "18 0167 01 02 00",
        ),
        (Action::GroupRemove { group: b"g" }, "19 0167"),
        (Action::ConsumerPut { group: b"g", consumer: b"c", info: consumer }, "1a 0167 0163 07 09"),
        (Action::ConsumerRemove { group: b"g", consumer: b"c" }, "1b 0167 0163"),
        (Action::PendingPut { group: b"g", id: id(1), pending }, "1c 0167 01 02 0163 09 03"),
        (Action::PendingRemove { group: b"g", id: id(1) }, "1d 0167 01 02"),
        (Action::AddToString { sum: b"4" }, "1f 0134"),
        (Action::HashAdd { field: b"f", sum: b"4" }, "20 0166 0134"),
        (Action::SortedSetAdd { member: b"a", sum: 1.5 }, "21 0161 000000000000f83f"),
        (Action::Notify { class: EventClass::List, event: "lpush", fields: vec![] }, "1e 10 05 6c70757368"),
        (
            Action::Notify { class: EventClass::Fields, event: "hset", fields: vec![b"f"] },
            "1e 808008 04 68736574 01 0166",
        ),
    ]
    .into_iter()
    .chain(actions_of_version_16())
    .collect()
}

fn actions_of_version_16() -> Vec<(Action<'static>, &'static str)> {
    let (id, key) = (StreamId { ms: 1, sequence: 2 }, MessageKey { producer: b"p", message: b"m" });
    let released = PendingEntry { consumer: None, delivered_at: UnixMillis(0), deliveries: 3 };
    let options = FilterOptions { error_rate: 0.25, capacity: 5, expansion: 2, is_scaling: true };
    vec![
        (Action::PendingPut { group: b"g", id, pending: released }, "22 0167 01 02 00 03"),
        (Action::StreamDeduplicate { edit: DeduplicationEdit::Configure(5, 6) }, "23 00 05 06"),
        (Action::StreamDeduplicate { edit: DeduplicationEdit::Record(key, id) }, "23 01 0170 016d 01 02"),
        (Action::StreamDeduplicate { edit: DeduplicationEdit::Forget(key) }, "23 02 0170 016d"),
        (Action::StreamDeduplicate { edit: DeduplicationEdit::CountDuplicate(id) }, "23 03 01 02"),
        (Action::DocumentEdit { edit: b"\0\0\x03[1]" }, "24 06 00 00 035b315d"),
        (Action::FilterEdit { edit: FilterEdit::Create(options) }, "25 01 000000000000d03f 05 02"),
        (Action::FilterEdit { edit: FilterEdit::Add(b"a") }, "25 02 0161"),
        (Action::FilterEdit { edit: FilterEdit::Load(9, b"a") }, "25 03 09 0161"),
    ]
}

#[test]
fn encodings_of_document_edits_are_stable() {
    for (change, golden) in [
        (Change::Put(Json::Bool(true)), "00 0474727565"),
        (Change::Insert(3, vec![Json::Null]), "01 03 01 046e756c6c"),
        (Change::Add(b"a".to_vec(), Json::Array(Vec::new())), "02 0161 025b5d"),
        (Change::Remove(1..4), "03 01 04"),
        (Change::Append(b"a".to_vec()), "04 0161"),
    ] {
        let edit = Edit { at: vec![7, 0], change };
        assert_eq!(hex(&edits::encode_of_document(&edit)), format!("02 07 00 {golden}").replace(' ', ""));
        assert_eq!(edits::decode_of_document(&edits::encode_of_document(&edit)), Ok(edit));
    }
}

#[test]
fn mutation_encodings_are_stable() {
    for (action, golden) in actions() {
        let mutation = Mutation { database: DATABASE, key: b"k", action };
        let mut bytes = Vec::new();
        mutation.encode(&mut bytes);
        assert_eq!(hex(&bytes), format!("02 016b {golden}").replace(' ', ""), "{mutation:?}");
        let mut rest = &bytes[..];
        assert_eq!(Mutation::decode(&mut rest), Ok(mutation));
        assert!(rest.is_empty());
    }
}

#[test]
fn malformed_mutations_are_rejected_without_panic() {
    let mut rng = base::Rng::new(1);
    for (action, _) in actions() {
        let mut bytes = Vec::new();
        Mutation { database: DATABASE, key: b"k", action }.encode(&mut bytes);
        for end in 0..bytes.len() {
            assert!(Mutation::decode(&mut &bytes[..end]).is_err(), "{bytes:?} cut at {end}");
        }
        for _ in 0..500 {
            let mut broken = bytes.clone();
            for _ in 0..1 + rng.below(3) {
                let at = rng.below(broken.len() as u64) as usize;
                broken[at] = rng.next_u64() as u8;
            }
            // A corrupted mutation may decode as anything, but applying it must not panic.
            if let Ok(mutation) = Mutation::decode(&mut &broken[..]) {
                let mut keyspace = keyspace::Keyspace::new([1, 2]);
                apply::apply_write_set(&mut keyspace, None, [mutation], UnixMillis(1));
                keyspace.check();
            }
        }
    }
}

#[test]
fn nan_score_is_rejected() {
    let mut bytes = Vec::new();
    let members = vec![(&b"a"[..], f64::NAN)];
    Mutation { database: DATABASE, key: b"k", action: Action::SortedSetPut { members } }.encode(&mut bytes);
    assert!(Mutation::decode(&mut &bytes[..]).is_err());
}
