//! Makes the program of a release smaller (ADR 0037). Debug builds are left as they are.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=no-unwind-tables.ld");
    if !env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return;
    }
    // The result needs glibc 2.36, as in Debian 12.
    link_with("-z,pack-relative-relocs");
    link_with("--no-eh-frame-hdr");
    println!("cargo::rustc-link-arg-bins=-T{}/no-unwind-tables.ld", env!("CARGO_MANIFEST_DIR"));
    // Only for this target, Rust links with LLD, which can merge identical functions.
    if env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-gnu") {
        link_with("--icf=all");
    }
}

fn link_with(option: &str) {
    println!("cargo::rustc-link-arg-bins=-Wl,{option}");
}
