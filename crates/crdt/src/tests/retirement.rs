//! Starts that are over leave the context, and nothing is lost or comes back by it.

use super::cases::{copies, proves};
use super::*;
use crate::bugs::Bugs;

impl Copy {
    /// The node starts again, under this number; its time stands for chance.
    fn starts(&mut self, number: u64) {
        let origin = Origin::numbered(self.store.own.node, number, self.shown.now.0 as u32);
        self.store.start(origin.expect("it is a number"));
    }

    /// It inherits its earlier starts, and retires them.
    fn retires(&mut self) -> Delta {
        let own = self.store.own;
        let earlier = self.store.context().origins().filter(|start| start.node == own.node && *start != own);
        self.store.inherit(&earlier.collect::<Vec<_>>());
        self.store.retire(self.store.retirable().expect("there are some"));
        self.store.take_delta().expect("others are told")
    }
}

#[test]
fn a_thousand_starts_leave_two_lines_and_all_that_they_have_written() {
    let [mut a, mut b] = copies(Bugs::default());
    for number in 1..=1_000 {
        a.starts(number);
        b.hears(&[&a.does(&[&format!("SADD s {number}")])]);
        if number > 1 {
            b.hears(&[&a.retires()]);
        }
        assert_eq!(b.store.census().origins, number.min(2));
    }
    assert_eq!(b.ask("SCARD s"), ":1000");
    assert_equal(&mut [a, b]);
}

#[test]
fn what_a_retired_start_wrote_doesn_t_come_back_from_an_old_backup() {
    let [mut a, mut backup] = copies(Bugs::default());
    a.starts(1);
    let added = a.does(&["SADD s x"]);
    backup.hears(&[&added]);
    a.does(&["SADD s y"]);
    a.starts(2);
    a.retires();
    a.does(&["SREM s x"]);
    a.hears(&[&added]);
    a.fetches(&Range::WHOLE, &backup);
    assert_eq!(a.ask("SMEMBERS s"), "*1 $1 y");
    backup.fetches(&Range::WHOLE, &a);
    assert_equal(&mut [a, backup]);
}

#[test]
fn a_newcomer_who_hears_of_a_retirement_doesn_t_take_for_deleted_what_he_lacks() {
    fn case(bugs: Bugs) {
        let [mut a, mut newcomer] = copies(bugs);
        a.starts(1);
        a.does(&["SET k v"]);
        a.starts(2);
        newcomer.hears(&[&a.retires()]);
        a.fetches(&Range::WHOLE, &newcomer);
        assert_eq!(a.ask("GET k"), "$1 v");
        newcomer.fetches(&Range::WHOLE, &a);
        assert_equal(&mut [a, newcomer]);
    }
    proves(case, |bugs| bugs.retirements_are_believed = true);
}

/// The node was restored from a backup, and so were all whom it asked for a number.
#[test]
fn a_start_whose_number_turns_out_to_be_retired_writes_again_what_it_has() {
    fn case(bugs: Bugs) {
        for hears_by_delta in [false, true] {
            let [mut a, mut b] = copies(bugs);
            a.starts(1);
            let first = a.does(&["SET old v", "INCR n"]);
            a.starts(2);
            let retired = a.retires();
            b.hears(&[&first, &retired]);
            let [mut restored] = copies(bugs);
            restored.step();
            restored.starts(1);
            restored.does(&["SET new v", "INCRBY n 10"]);
            let mut told = if hears_by_delta {
                restored.hears(&[&first, &retired])
            } else {
                restored.fetches(&Range::WHOLE, &b)
            };
            told.push(restored.does(&["INCRBY n 100"]));
            b.hears(&told.iter().collect::<Vec<_>>());
            restored.fetches(&Range::WHOLE, &b);
            assert_eq!(b.ask("MGET old new n"), "*3 $1 v $1 v $3 111");
            assert_equal(&mut [restored, b]);
        }
    }
    proves(case, |bugs| bugs.retired_starts_go_on = true);
}

#[test]
fn what_is_deleted_of_a_retired_start_s_sum_is_taken_in_by_its_heir() {
    let [mut a, mut b] = copies(Bugs::default());
    a.starts(1);
    b.hears(&[&a.does(&["INCR n"])]);
    a.starts(2);
    b.hears(&[&a.retires()]);
    a.starts(3);
    b.hears(&[&a.retires()]);
    let deleted = b.does(&["DEL n"]);
    assert_eq!(b.store.census().elements, 1);
    let folded = a.hears(&[&deleted]);
    let mut copies = [a, b];
    settle(&mut copies, folded);
    assert_eq!(copies[1].store.census().elements, 0);
}
