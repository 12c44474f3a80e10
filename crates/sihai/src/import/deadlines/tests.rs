//! Expiry times are postponed while following lasts, and restored exactly.

use super::*;

const START: UnixMillis = UnixMillis(1_000_000);
const RENEW_WITHIN_MS: u64 = POSTPONE_MS / 3 * 2;

fn following() -> Deadlines {
    let mut deadlines = Deadlines::default();
    deadlines.begin_following();
    deadlines
}

fn postpone(deadlines: &mut Deadlines, line: &str) -> String {
    let mut command: Vec<_> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
    deadlines.postpone_command(START, 1, &mut command);
    String::from_utf8_lossy(&command.join(&b' ')).into_owned()
}

/// Runs a whole pass against a target that has all times; returns the changes as `database key[.field] time`.
fn pass(deadlines: &mut Deadlines, pass: Pass, now: UnixMillis) -> Vec<String> {
    let mut lines = Vec::new();
    deadlines.begin_pass(pass);
    while deadlines.is_in_pass() {
        for change in deadlines.step(now) {
            let field = change.field.as_ref().map(|field| format!(".{}", field.escape_ascii()));
            let key = change.key.escape_ascii();
            lines.push(format!("{} {key}{} {}", change.database, field.unwrap_or_default(), change.to.0));
            deadlines.complete_change(change, true);
        }
    }
    lines
}

#[test]
fn near_times_are_postponed_in_every_command_and_released_exactly() {
    let mut deadlines = following();
    let lines = [
        "SET a v PXAT {}",
        "PEXPIREAT b {}",
        "MSETEX 2 c 1 d 2 PXAT {}",
        "HSETEX h FXX PXAT {} FIELDS 1 e v",
        "HPEXPIREAT h {} FIELDS 2 f g",
    ];
    for line in lines {
        let postponed = START.plus(POSTPONE_MS).0.to_string();
        assert_eq!(postpone(&mut deadlines, &line.replace("{}", "7")), line.replace("{}", &postponed));
    }
    assert_eq!(postpone(&mut deadlines, "PEXPIREAT far 9000000"), "PEXPIREAT far 9000000");
    let expected = ["1 a 7", "1 b 7", "1 c 7", "1 d 7", "1 h.e 7", "1 h.f 7", "1 h.g 7"];
    assert_eq!(pass(&mut deadlines, Pass::Release, START), expected);
}

#[test]
fn a_far_time_is_postponed_when_it_comes_near_and_never_lapses_while_passes_run() {
    let mut deadlines = following();
    let origin = START.plus(3_600_000);
    postpone(&mut deadlines, &format!("PEXPIREAT k {}", origin.0));
    let mut now = START;
    while now < origin.plus(3_600_000) {
        now = now.plus(PASS_EVERY_MS);
        assert!(!deadlines.has_lapsed(now.plus(RENEW_WITHIN_MS - PASS_EVERY_MS - 1)));
        let changes = pass(&mut deadlines, Pass::Renew, now);
        assert!(changes.is_empty() || now.plus(RENEW_WITHIN_MS) > origin, "a far time stays exact");
    }
    assert!(deadlines.has_lapsed(now.plus(POSTPONE_MS)), "without passes the target expires the key");
    assert_eq!(pass(&mut deadlines, Pass::Release, now), [format!("1 k {}", origin.0)]);
}

#[test]
fn initial_postponement_is_shortened_in_steps() {
    let mut deadlines = Deadlines::default();
    let count = STEP_CHANGES_MAX + 10;
    for number in 0..count {
        postpone(&mut deadlines, &format!("PEXPIREAT k{number} 7"));
    }
    assert!(!deadlines.has_lapsed(START.plus(COPY_POSTPONE_MS - 1)));
    deadlines.begin_following();
    let changes = pass(&mut deadlines, Pass::Renew, START);
    assert_eq!(changes.len(), count);
    let postponed = START.plus(POSTPONE_MS + count as u64 / KEYS_PER_POSTPONED_MS);
    assert!(changes.iter().all(|line| line.ends_with(&format!(" {}", postponed.0))));
    assert!(deadlines.has_lapsed(postponed));
}

#[test]
fn expiry_times_follow_moved_keys() {
    let mut deadlines = following();
    for key in ["renamed", "copied", "moved", "deleted"] {
        postpone(&mut deadlines, &format!("PEXPIREAT {key} 7"));
    }
    postpone(&mut deadlines, "HPEXPIREAT hash 8 FIELDS 2 f g");
    let lines = [
        "RENAME renamed new",
        "COPY copied twin DB 3",
        "MOVE moved 2",
        "DEL deleted",
        "HDEL hash g",
        "RENAME hash table",
        "SWAPDB 1 4",
    ];
    for line in lines {
        assert_eq!(postpone(&mut deadlines, line), line);
    }
    let expected = ["2 moved 7", "3 twin 7", "4 copied 7", "4 new 7", "4 table.f 8"];
    assert_eq!(pass(&mut deadlines, Pass::Release, START), expected);
}
