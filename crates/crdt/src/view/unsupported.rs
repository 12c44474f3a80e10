//! Stubs for the types that available databases don't support. Every mutator fails.

use super::{
    ConsumerInfo, Fields, GroupInfo, List, Lists, PendingEntry, Stream, StreamId, StreamInfo, Streams, View,
    WrongType,
};
use base::database::documents::Edit;
use base::database::filters::{FilterEdit, FilterError};
use base::database::streams::DeduplicationEdit;
use base::database::{Document, Documents, Filter, Filters};

impl Lists for View<'_> {
    fn list(&self, key: &[u8]) -> Result<Option<&dyn List>, WrongType> {
        self.keyspace.list(key)
    }

    fn list_insert(&mut self, _: &[u8], _: usize, _: &[&[u8]]) -> Result<usize, WrongType> {
        Err(WrongType)
    }

    fn list_remove(&mut self, _: &[u8], _: usize, _: usize) -> Result<(), WrongType> {
        Err(WrongType)
    }

    fn list_replace(&mut self, _: &[u8], _: usize, _: &[u8]) -> Result<bool, WrongType> {
        Err(WrongType)
    }
}

impl Streams for View<'_> {
    fn stream(&self, key: &[u8]) -> Result<Option<&dyn Stream>, WrongType> {
        self.keyspace.stream(key)
    }

    fn stream_create(&mut self, _: &[u8]) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn stream_append(&mut self, _: &[u8], _: StreamId, _: Fields<'_>) -> Result<(), WrongType> {
        Err(WrongType)
    }

    fn stream_remove(&mut self, _: &[u8], _: &[StreamId]) -> Result<usize, WrongType> {
        Err(WrongType)
    }

    fn stream_trim(&mut self, _: &[u8], _: usize) -> Result<(), WrongType> {
        Err(WrongType)
    }

    fn stream_set_info(&mut self, _: &[u8], _: StreamInfo) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn stream_deduplicate(&mut self, _: &[u8], _: DeduplicationEdit<'_>) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn group_put(&mut self, _: &[u8], _: &[u8], _: GroupInfo) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn group_remove(&mut self, _: &[u8], _: &[u8]) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn consumer_put(&mut self, _: &[u8], _: &[u8], _: &[u8], _: ConsumerInfo) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn consumer_remove(&mut self, _: &[u8], _: &[u8], _: &[u8]) -> Result<Option<usize>, WrongType> {
        Err(WrongType)
    }

    fn pending_put(&mut self, _: &[u8], _: &[u8], _: StreamId, _: PendingEntry) -> Result<bool, WrongType> {
        Err(WrongType)
    }

    fn pending_remove(&mut self, _: &[u8], _: &[u8], _: StreamId) -> Result<bool, WrongType> {
        Err(WrongType)
    }
}

impl Documents for View<'_> {
    fn document(&self, key: &[u8]) -> Result<Option<&dyn Document>, WrongType> {
        self.keyspace.document(key)
    }

    fn document_edit(&mut self, _: &[u8], _: &Edit) -> Result<bool, WrongType> {
        Err(WrongType)
    }
}

impl Filters for View<'_> {
    fn filter(&self, key: &[u8]) -> Result<Option<&dyn Filter>, WrongType> {
        self.keyspace.filter(key)
    }

    fn filter_edit(&mut self, _: &[u8], _: FilterEdit<'_>) -> Result<Result<(), FilterError>, WrongType> {
        Err(WrongType)
    }
}
