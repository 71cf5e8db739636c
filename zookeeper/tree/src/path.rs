//! Paths, and the keys under which their nodes are sorted.

/// Longest path of a node, in bytes.
pub const PATH_BYTES_MAX: usize = 4096;

/// The parent's path and the name. `None` without a slash.
pub(crate) fn split(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = path.rsplit_once('/').filter(|_| !path.contains('\0'))?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

/// Source: ZooKeeper's `PathUtils.validatePath`, which also rejects surrogate pairs.
pub(crate) fn is_valid(path: &str) -> bool {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(is_forbidden);
    let names = path.strip_prefix('/').filter(|_| path.len() <= PATH_BYTES_MAX);
    names.is_some_and(|names| names.is_empty() || names.split('/').all(is_name))
}

/// The path with NUL for its last slash, so that siblings are adjacent and follow their parent. The root's key is empty.
pub(crate) fn key(path: &str) -> Option<String> {
    if matches!(path, "" | "/") {
        return Some(String::new());
    }
    let (parent, name) = path.rsplit_once('/').filter(|_| !path.contains('\0'))?;
    Some([parent, "\0", name].concat())
}

pub(crate) fn of_key(key: &str) -> String {
    match key {
        "" => "/".to_owned(),
        _ => key.replace('\0', "/"),
    }
}

/// The path without the root's slash, for appending a separator.
pub(crate) fn stem(path: &str) -> &str {
    if path == "/" { "" } else { path }
}

/// The path and its ancestors, except the root, from the top.
pub(crate) fn enclosing(path: &str) -> impl Iterator<Item = &str> {
    let ancestors = path.match_indices('/').skip(1).map(|(end, _)| &path[..end]);
    ancestors.chain([path])
}
