//! Reads the replies of JOB LIST and JOB STATUS.

use base::OrdMap;
use resp::Frame;

/// A job or one of its shards: names and values in turn, as RESP2 sends a map.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a>(&'a [Frame]);

impl<'a> Fields<'a> {
    pub(crate) fn of(map: &'a Frame) -> Self {
        Self(map.elements().unwrap_or_default())
    }

    /// The maps in a list.
    pub(crate) fn each(list: &'a Frame) -> impl DoubleEndedIterator<Item = Self> {
        list.elements().unwrap_or_default().iter().map(Self::of)
    }

    fn get(self, name: &str) -> Option<&'a Frame> {
        let pair = self.0.as_chunks().0.iter().find(|[key, _]| key.as_bytes() == Some(name.as_bytes()));
        pair.map(|[_, value]| value)
    }

    /// A text field; empty if it is null.
    pub(crate) fn text(self, name: &str) -> String {
        String::from_utf8_lossy(self.get(name).and_then(Frame::as_bytes).unwrap_or_default()).into_owned()
    }

    pub(crate) fn number(self, name: &str) -> Option<u64> {
        let Frame::Integer(number) = self.get(name)? else { return None };
        u64::try_from(*number).ok()
    }

    /// A numeric field, or 0 if it is missing.
    pub(crate) fn count(self, name: &str) -> u64 {
        self.number(name).unwrap_or(0)
    }

    /// A job's shards by their leader, which is `None` during an election.
    pub(crate) fn shards_by_node(self) -> OrdMap<Option<u32>, Vec<Self>> {
        let mut nodes = OrdMap::<_, Vec<Self>>::new();
        for shard in self.get("shards").into_iter().flat_map(Self::each) {
            nodes.entry(shard.number("node").map(|node| node as u32)).or_default().push(shard);
        }
        nodes
    }
}
