//! The web UI of a master: what each page says ([`view`]), where it is ([`path`]) and how it looks ([`html`]).
//!
//! A view is also the JSON of its page, so masters and the command line share these types. This crate must never do I/O, read a
//! clock or depend on another crate of the product.

pub mod ansi;
pub mod html;
pub mod path;
pub mod text;
pub mod view;
