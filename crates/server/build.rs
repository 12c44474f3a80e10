//! Compiles mimalloc from the source in `libmimalloc-sys`, with flags that its features don't offer. That
//! crate takes flags only from the environment, which `cargo install` doesn't set.
//!
//! Under `ulimit -d`, mimalloc maps each of its pages on its own (see `src/allocator.rs`). By default it asks
//! for a new address each time, and its table of pages grows with every address that it has ever used. That
//! leak would end a node in the long run. The memory case `mapping-churn` of `.ci/long` detects it.

use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=mimalloc_user.c");
    let include = PathBuf::from(std::env::var_os("DEP_MIMALLOC_INCLUDE").expect("libmimalloc-sys sets it"));
    cc::Build::new()
        .file("mimalloc_user.c")
        .include(&include)
        // `mimalloc_user.c` includes `static.c`, which lies in `src` beside the directory of the headers.
        .include(include.with_file_name("src"))
        // The kernel chooses the addresses, and so reuses them.
        .define("MI_NO_ALIGNED_HINT", "1")
        // Otherwise every page outside an arena would need its own 256 MiB of addresses.
        .define("MI_FREE_USE_PAGEMAP", "1")
        // By default only whole runs of 2 MiB are released. The pages that compaction frees are scattered, so
        // they would stay resident, and a capped node would refuse writes for good (`growing-documents`).
        .define("MI_DEFAULT_ALLOW_THP", "1")
        // The other flags are those of `libmimalloc-sys`.
        .define("MI_DEBUG", "0")
        .define("NDEBUG", "1")
        .define("MI_NO_CXX_NEW_HANDLER", "1")
        .flag("-ftls-model=initial-exec")
        .flag("-fvisibility=hidden")
        .opt_level(2)
        .warnings(false)
        // The linker then has every symbol before it reaches the copy that `libmimalloc-sys` has compiled.
        .link_lib_modifier("+whole-archive")
        .compile("mimalloc_for_sihai");
}
