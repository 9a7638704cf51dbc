//! Packs the relocations of a release, which saves 2 MB on disk and in memory. The result needs glibc 2.36, as in
//! Debian 12, so debug builds are left as they are.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
