//! Listings of identities and tokens that release 0.6.0 can read, although it knows no viewers.

use serde_json::Value;

const MARKER: &str = "is_viewer";

/// Lists each viewer as a monitor with a further field.
pub fn hide_viewers(mut listing: Value) -> Value {
    for record in records(&mut listing).filter(|it| it["role"] == "viewer") {
        (record["role"], record[MARKER]) = ("monitor".into(), true.into());
    }
    listing
}

/// The inverse of [`hide_viewers`].
pub fn reveal_viewers(mut listing: Value) -> Value {
    for record in records(&mut listing).filter(|it| it[MARKER] == true) {
        record["role"] = "viewer".into();
    }
    listing
}

fn records(listing: &mut Value) -> impl Iterator<Item = &mut Value> {
    listing.as_array_mut().into_iter().flatten()
}
