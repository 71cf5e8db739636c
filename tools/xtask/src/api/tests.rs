//! Runs the real rustdoc on sources before and after a change. Each case is one module of a single crate.

use std::path::PathBuf;
use std::process::Command;

use super::rustdoc::Crate;
use super::*;

/// The source before, the source after, and a part of the expected report.
#[rustfmt::skip]
const BREAKS: &[[&str; 3]] = &[
    ["pub fn f() {}", "fn f() {}", "f: removed"],
    ["pub mod a { pub struct S; }", "pub mod a {} pub struct S;", "a::S: removed"],
    ["pub mod a { pub struct S; } pub use a::S;", "mod a { pub struct S; } pub use a::S;", "a::S: removed"],
    ["mod a { pub struct S; } pub use a::*;", "mod a {} pub use a::*;", "S: removed"],
    ["pub use std::io::Error;", "pub use std::fmt::Error;", "to `= std::fmt::Error`"],
    ["pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "changed `fn(u8)` to `fn(u16)`"],
    ["pub fn f() -> Vec<u8> {}", "pub fn f() -> Vec<i8> {}", "-> Vec<i8>"],
    ["pub fn f(_: &str) {}", "pub fn f(_: &'static str) {}", "&'static str"],
    ["pub fn f(_: &dyn Fn(u8)) {}", "pub fn f(_: &dyn Fn(i8)) {}", "Fn(i8)"],
    ["pub fn f(_: impl Iterator<Item = u8>) {}", "pub fn f(_: impl Iterator<Item = i8>) {}", "Item = i8"],
    ["pub fn f<T>() {}", "pub fn f<T: Send>() {}", "where T: Send"],
    ["pub fn f() {}", "pub async fn f() {}", "lost `fn()`"],
    ["pub const fn f() {}", "pub fn f() {}", "lost `const fn`"],
    ["pub const C: u8 = 0;", "pub const C: i8 = 0;", "const: i8"],
    ["pub static C: u8 = 0;", "pub static C: i8 = 0;", "static: i8"],
    ["pub type A = [u8; 1];", "pub type A = [u8; 2];", "[u8; 2]"],
    ["pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }", "&mut self"],
    ["pub struct S; impl S { pub fn f() {} }", "pub struct S; impl S { fn f() {} }", "lost `fn f()`"],
    ["pub struct S { pub a: u8 }", "pub struct S { pub a: i8 }", "to `field a: i8`"],
    ["pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "added `field b: u8`"],
    ["pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "private field"],
    ["pub struct S(pub u8);", "pub struct S(pub u8, u8);", "private field"],
    ["pub struct S;", "pub struct S {}", "unit constructor"],
    ["pub struct S(u8);", "pub struct S<'a>(&'a u8);", "generic arguments"],
    ["pub struct S {}", "#[non_exhaustive] pub struct S {}", "non_exhaustive"],
    ["pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "non_exhaustive"],
    ["pub enum E { A }", "pub enum E { #[non_exhaustive] A }", "A { .. }"],
    ["pub enum E { A }", "pub enum E { A, B }", "added `variant B`"],
    ["pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }", "added `variant B`"],
    ["pub enum E { A = 1 }", "pub enum E { A = 2 }", "A = 2"],
    ["pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", "b: u8"],
    ["#[non_exhaustive] pub enum E { A, B }", "#[non_exhaustive] pub enum E { A }", "lost `variant B`"],
    ["pub trait T {}", "pub trait T { fn f(&self); }", "now requires `f`"],
    ["pub trait T {}", "pub trait T { type A; }", "now requires `A`"],
    ["pub trait T {}", "pub trait T { const C: u8; }", "now requires `C`"],
    ["pub trait T { fn f() {} }", "pub trait T { fn f(); }", "now requires `f`"],
    ["pub trait T {}", "pub trait T: Send {}", "trait: Send"],
    ["pub trait T {}", "pub trait T { fn f<A>(&self) {} }", "lost `dyn compatible`"],
    ["pub trait T {} impl<A: Copy> T for A {}", "pub trait T {}", "for A where A: Copy"],
    ["pub trait T {} trait P {} impl<A: P> T for Vec<A> {}", "pub trait T {}", "where A: _::P"],
    ["#[derive(Clone)] pub struct S;", "pub struct S;", "lost `impl Clone`"],
    ["pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 {} }", "pub struct S;", "for u8"],
    ["pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "lost `impl Send`"],
    ["pub struct S(u8);", "pub struct S(Box<dyn Send + Sync>);", "lost `impl UnwindSafe`"],
    ["pub struct A; pub struct B;", "pub struct A; pub use A as B;", "merged into"],
];

/// The source before and after.
#[rustfmt::skip]
const COMPATIBLE: &[[&str; 2]] = &[
    ["", "pub mod a {} pub struct S; pub fn f() {} pub trait T { fn f(); }"],
    ["pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} }"],
    ["pub struct S { a: u8 }", "pub struct S { b: i8, pub c: u8 }"],
    ["#[non_exhaustive] pub struct S {}", "#[non_exhaustive] pub struct S { pub a: u8, b: u8 }"],
    ["#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"],
    ["pub enum E { #[non_exhaustive] A {} }", "pub enum E { #[non_exhaustive] A { a: u8 } }"],
    ["pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"],
    ["pub struct S(std::rc::Rc<u8>);", "pub struct S(u8);"],
    ["pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"],
    ["pub fn f(_: u8) {}", "pub type A = u8; pub fn f(_: A) {}"],
    ["pub fn f<T: Send + Copy>() {}", "pub fn f<T>() where T: Copy + Send {}"],
    ["pub struct S; impl S { pub fn f() -> S {} }", "pub struct S; impl S { pub fn f() -> Self {} }"],
    ["pub struct S; pub fn f(_: S) {}", "mod a { pub struct R; } pub use a::R as S; pub fn f(_: S) {}"],
    ["pub struct S;", "mod a { pub struct S; pub use super::*; } pub use a::*;"],
    ["pub mod a { pub struct S; }", "mod b { pub mod c { pub struct S; } } pub use b::c as a;"],
    ["pub mod a { pub struct S; pub fn f(_: S) {} }", "pub mod a { pub struct S; pub fn f(_: S) {} } pub use a::S;"],
    ["pub fn f() {} pub fn g() {}", "pub fn f() {} pub use f as g;"],
];

/// A temporary directory for the crates of one test.
struct Sources(PathBuf);

impl Sources {
    fn new(test: &str) -> Self {
        let directory = std::env::temp_dir().join(format!("xtask-api-{}-{test}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        Self(directory)
    }

    fn document(&self, name: &str, source: &str) -> Crate {
        let file = self.0.join(format!("{name}.rs"));
        fs::write(&file, source).unwrap();
        let json = shell::output(rustdoc::command(name, "2024", &file).arg("-L").arg(&self.0));
        Crate::parse(&json.unwrap()).unwrap()
    }

    fn compare<const N: usize>(&self, cases: &[[&str; N]]) -> Vec<String> {
        let [old, new] = [0, 1].map(|side| {
            let module = |index: usize| format!("pub mod case{index} {{ {} }}\n", cases[index][side]);
            self.document("sample", &(0..cases.len()).map(module).collect::<String>())
        });
        compare(&[old], &[new])
    }
}

impl Drop for Sources {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Passes the old listing through its text form, like a baseline.
fn compare(old: &[Crate], new: &[Crate]) -> Vec<String> {
    let mut baseline = Listing::default();
    let recorded = items::list(old, &baseline).unwrap();
    recorded.files().values().for_each(|file| baseline.parse(file).unwrap());
    assert_eq!(baseline, items::list(old, &baseline).unwrap());
    baseline.breaks(&items::list(new, &baseline).unwrap())
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn each_kind_of_break_is_reported() {
    let report = Sources::new("breaks").compare(BREAKS);
    for (index, [old, new, expected]) in BREAKS.iter().enumerate() {
        let module = format!("::case{index}::");
        let lines: Vec<_> = report.iter().filter(|line| line.contains(&module)).collect();
        assert!(
            lines.iter().any(|line| line.contains(expected)),
            "{old} => {new}: {lines:?}"
        );
    }
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn compatible_changes_pass() {
    assert_eq!(Sources::new("compatible").compare(COMPATIBLE), [""; 0]);
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn a_returned_type_is_checked_without_a_public_path() {
    let old = "mod a { pub struct S(pub u8); } pub fn f() -> a::S {}";
    let new = "mod b { pub struct S(pub i8); } pub fn f() -> b::S {}";
    let report = Sources::new("unexported").compare(&[[old, new]]);
    assert_eq!(report, ["struct sample::_::S: changed `field 0: u8` to `field 0: i8`"]);
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn a_type_is_followed_into_another_crate() {
    let sources = Sources::new("crates");
    let old = sources.document("sample", "pub struct S {} pub fn f(_: S) {}");
    let base = sources.document("base", "mod a { pub struct S { pub a: u8 } } pub use a::S;");
    let arguments = ["base.rs", "--crate-type=lib", "--emit=metadata"];
    shell::must(Command::new("rustc").args(arguments).current_dir(&sources.0)).unwrap();
    let new = sources.document("sample", "extern crate base; pub use base::S; pub fn f(_: S) {}");
    assert_eq!(compare(&[old], &[base, new]), ["struct sample::S: added `field a: u8`"]);
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn an_unknown_format_is_an_error() {
    let error = Crate::parse(r#"{"format_version": 1}"#).err().unwrap();
    assert!(error.to_string().contains("unsupported rustdoc JSON format 1"));
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn an_empty_or_malformed_baseline_is_an_error() {
    let sources = Sources::new("baseline");
    assert!(read_baseline(&sources.0).is_err());
    fs::write(sources.0.join("sample.txt"), "  impl Send\nstruct sample::S\n").unwrap();
    assert!(read_baseline(&sources.0).is_err());
}

#[test]
#[ignore = "needs the rustdoc of Rust 1.100"]
fn additions_must_be_listed_and_able_to_grow() {
    let sources = Sources::new("additions");
    let list = |source: &str| items::list(&[sources.document("s", source)], &Listing::default()).unwrap();
    let released = "#[non_exhaustive] pub enum E { A } pub struct S;";
    for (source, listed, expected) in [
        ("fn f() {} impl Default for S { fn default() -> S {} }", "", &[][..]),
        ("pub const fn f() {}", "", &["s::f: new, but not listed"]),
        ("pub fn f() {}", "# why\n\ns::f # more", &[]),
        (
            "impl S { pub async fn f<T>() {} }",
            "",
            &["s::S::f: new, but not listed"],
        ),
        ("impl E { pub const C: u8 = 0; }", "", &["s::E::C: new, but not listed"]),
        ("", "s::S", &["s::S: listed, but not new"]),
        ("pub struct T(u8);", "s::T", &[]),
        (
            "pub struct T { pub a: u8 }",
            "s::T\ns::T::a",
            &["s::T: needs #[non_exhaustive]"],
        ),
        ("pub enum T {}", "s::T", &["s::T: needs #[non_exhaustive]"]),
        (
            "#[non_exhaustive] pub enum T { A(u8) }",
            "s::T",
            &["s::T::A: new, but not listed"],
        ),
    ] {
        let new = list(&format!("{released} {source}"));
        assert_eq!(list(released).unwanted_additions(&new, listed), expected, "{source}");
    }
}
