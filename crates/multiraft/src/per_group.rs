//! Collections indexed by group, whose operations take a time that doesn't depend on the number of groups.

use base::GroupId;

/// A set of groups, in the order of their insertion.
#[derive(Debug, Default)]
pub(crate) struct GroupSet {
    listed: Vec<GroupId>,
    is_listed: Vec<bool>,
}

/// A number for each group, and their sum.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    by_group: Vec<u64>,
    sum: u64,
}

impl GroupSet {
    #[inline]
    pub(crate) fn insert(&mut self, group: GroupId) {
        if !std::mem::replace(entry(&mut self.is_listed, group), true) {
            self.listed.push(group);
        }
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.is_listed.get(group.0 as usize) == Some(&true)
    }

    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(GroupId) -> bool) {
        self.listed.retain(|group| {
            let is_kept = keeps(*group);
            self.is_listed[group.0 as usize] = is_kept;
            is_kept
        });
    }
}

impl Totals {
    pub(crate) fn set(&mut self, group: GroupId, value: u64) {
        self.sum = self.sum - std::mem::replace(entry(&mut self.by_group, group), value) + value;
    }

    pub(crate) fn of(&self, group: GroupId) -> u64 {
        self.by_group.get(group.0 as usize).copied().unwrap_or(0)
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }
}

/// A group's element of a table, which grows as needed.
#[inline]
pub(crate) fn entry<T: Default>(table: &mut Vec<T>, group: GroupId) -> &mut T {
    if table.len() <= group.0 as usize {
        table.resize_with(group.0 as usize + 1, T::default);
    }
    &mut table[group.0 as usize]
}
