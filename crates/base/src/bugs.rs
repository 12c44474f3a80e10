//! Planted bugs, with which tests prove that their checkers can fail. A planted bug is a flag in a crate's
//! `Bugs`, which reaches the code through its configuration. The code reads the flag with
//! [`bug!`](crate::bug). So the faulty branch is always type-checked and linted, but is compiled only with
//! the `testing` feature.

/// Whether this build counts coverage marks and can have planted bugs.
pub const IS_TEST_BUILD: bool = cfg!(feature = "testing");

/// Whether the bug with this flag is planted. Outside of tests it is the constant `false`.
#[macro_export]
macro_rules! bug {
    ($flag:expr) => {
        ($crate::bugs::IS_TEST_BUILD && $flag)
    };
}
