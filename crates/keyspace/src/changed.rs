//! Records changed keys for client-side cache invalidation (CLIENT TRACKING). Every mutator records a key
//! when it updates the key's revision. Nothing is recorded while tracking is disabled.

/// A change to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangedKey {
    /// The value, TTL or existence of this key changed.
    One(Box<[u8]>),
    /// A database was flushed.
    All,
}

/// The changes since the last `take`.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    is_enabled: bool,
    keys: Vec<ChangedKey>,
}

impl ChangedKeys {
    /// Turns recording on or off.
    pub(crate) fn set_enabled(&mut self, is_enabled: bool) {
        self.is_enabled = is_enabled;
        if !is_enabled {
            self.keys = Vec::new();
        }
    }

    /// Records a changed key. Consecutive changes of one key are recorded once.
    #[inline]
    pub(crate) fn record(&mut self, key: &[u8]) {
        if self.is_enabled && !matches!(self.keys.last(), Some(ChangedKey::One(last)) if **last == *key) {
            self.keys.push(ChangedKey::One(Box::from(key)));
        }
    }

    /// Records a flush.
    pub(crate) fn record_all(&mut self) {
        if self.is_enabled {
            self.keys.push(ChangedKey::All);
        }
    }

    /// Removes and returns the recorded changes, in order.
    #[inline]
    pub(crate) fn take(&mut self) -> Vec<ChangedKey> {
        std::mem::take(&mut self.keys)
    }
}
