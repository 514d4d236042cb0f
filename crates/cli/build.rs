//! Keeps the relocations in a release, so that `tools/layout` can move its functions (docs/decisions/0103).

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // `PROFILE` is "release" for the demo build too.
    if std::env::var("OPT_LEVEL").as_deref() == Ok("3") {
        println!("cargo::rustc-link-arg-bins=-Wl,--emit-relocs");
    }
}
