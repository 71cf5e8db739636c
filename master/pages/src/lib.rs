//! The web UI of a master: what each page says ([`view`]), where it is ([`path`]) and how it looks ([`html`]).
//!
//! A view is also the JSON of its page, so masters and the command line share these types. This crate must never do I/O, read a
//! clock or depend on a crate of the product other than `kubernetes-api`.

pub mod ansi;
pub mod html;
pub mod page;
pub mod path;
pub mod terminal;
pub mod text;
pub mod view;
