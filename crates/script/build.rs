//! Compiles Lua 5.1 from the `lua-src` crate, with the changes that `lua_user.h` makes.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=lua_user.h");
    println!("cargo::rerun-if-env-changed=CFLAGS");
    // `lua-src` takes compiler flags only from the environment. The compiler runs in this crate's directory.
    let flags = env::var_os("CFLAGS").unwrap_or_default();
    let flags = format!("{} -I. -DLUA_USER_H=<lua_user.h>", flags.display());
    // SAFETY: this program has no other thread yet.
    unsafe { env::set_var("CFLAGS", flags) };

    // With assertions, Lua 5.1 aborts when one of its own functions (`pcall` with twenty results) uses the
    // spare stack slots that are reserved for that.
    let lua = lua_src::Build::new().debug(false).opt_level("2").build(lua_src::Lua51);
    println!("cargo::rustc-link-search=native={}", lua.lib_dir().display());
    for library in lua.libs() {
        // Its other user, `mlua-sys`, follows this crate on the linker's command line.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
}
