//! Gives the program a build id, by which debuggers find the symbols in `mesoraft-dbgsym`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Debian's GCC passes this flag by default, but upstream's does not.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux") {
        println!("cargo::rustc-link-arg-bins=-Wl,--build-id");
    }
}
