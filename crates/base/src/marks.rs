//! Coverage marks (an idea of rust-analyzer's `cov_mark`): a subtle branch says `mark!`, and the test that is there for that branch begins with
//! `marks::expect`, so that it fails once it no longer gets there. Without the feature `marks`, which only tests switch on, a mark is nothing at all.
//!
//! `SHOW_MARKS=1 cargo test -- --show-output` tells which marks each test passes.

/// Notes that this branch was taken; its name is unique in the workspace.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::marks::hit($name)
    };
}

/// What [`mark!`](crate::mark) does outside of tests.
#[cfg(not(feature = "marks"))]
#[inline(always)]
pub fn hit(_: &'static str) {}

#[cfg(feature = "marks")]
pub use counted::{Expected, expect, hit};

#[cfg(feature = "marks")]
mod counted {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    std::thread_local! {
        static COUNTS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
    }

    /// Counts one passage, in this thread.
    pub fn hit(name: &'static str) {
        let before = count(name);
        COUNTS.with_borrow_mut(|counts| counts.insert(name, before + 1));
        if before == 0 && std::env::var_os("SHOW_MARKS").is_some() {
            std::println!("mark: {name}");
        }
    }

    fn count(name: &str) -> u64 {
        COUNTS.with_borrow(|counts| counts.get(name).copied().unwrap_or(0))
    }

    /// This thread must pass the mark before the answer is dropped.
    pub fn expect(name: &'static str) -> Expected {
        Expected { name, before: count(name) }
    }

    /// Panics when it is dropped, unless its mark was passed.
    #[derive(Debug)]
    #[must_use = "the mark is looked for when this is dropped"]
    pub struct Expected {
        name: &'static str,
        before: u64,
    }

    impl Drop for Expected {
        fn drop(&mut self) {
            let Self { name, before } = *self;
            assert!(count(name) > before || std::thread::panicking(), "the test never came to \"{name}\"");
        }
    }

    #[cfg(test)]
    mod tests {
        #[test]
        #[should_panic = "never came to \"second\""]
        fn a_mark_counts_only_if_it_is_passed_while_it_is_expected() {
            crate::mark!("second");
            let _second = super::expect("second");
            let _first = super::expect("first");
            crate::mark!("first");
        }
    }
}
