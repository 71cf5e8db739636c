use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

#[test]
fn links_are_followed_as_far_as_allowed_and_never_out_of_the_root() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("root");
    fs::create_dir_all(root.join("a/b")).unwrap();
    fs::write(root.join("a/file"), "").unwrap();
    for (link, target) in [
        ("relative", Path::new("a/b/..")),
        ("absolute", &root.join("relative/file")),
        ("dangling", Path::new("a/new/x")),
        ("loop", Path::new("loop")),
        ("up", Path::new("a/../..")),
        ("out", folder.path()),
    ] {
        symlink(target, root.join(link)).unwrap();
    }
    for (path, links, expected) in [
        ("", Links::Never, Ok(("", ""))),
        ("a/./b/../file", Links::Never, Ok(("a/file", ""))),
        ("a/file/x", Links::Never, Ok(("a/file", "x"))),
        ("relative/b", Links::Never, Err("is a symbolic link")),
        ("relative/b", Links::All, Ok(("a/b", ""))),
        ("absolute", Links::All, Ok(("a/file", ""))),
        ("dangling/y", Links::All, Ok(("a", "new/x/y"))),
        ("loop", Links::All, Err("Too many levels")),
        ("up/root", Links::All, Err("escapes")),
        ("out", Links::All, Err("escapes")),
        ("..", Links::All, Err("escapes")),
    ] {
        match (resolve(&root, Path::new(path), links), expected) {
            (Ok(found), Ok((real, missing))) => {
                assert_eq!(
                    path_of(&found.handle).read_link().unwrap(),
                    root.join(real).canonicalize().unwrap()
                );
                assert_eq!((found.path, found.missing), (root.join(real), missing.into()), "{path}");
            }
            (Err(error), Err(reason)) => assert!(error.to_string().contains(reason), "{path}: {error}"),
            (found, _) => panic!("{path}: {found:?}"),
        }
    }
}

#[test]
fn a_directory_that_keeps_changing_places_with_a_link_never_leads_out() {
    let folder = tempfile::tempdir().unwrap();
    let (root, outside) = (folder.path().join("root"), folder.path().join("outside"));
    for (directory, text) in [(&root.join("a"), "inside"), (&outside, "outside")] {
        fs::create_dir_all(directory).unwrap();
        fs::write(directory.join("file"), text).unwrap();
    }
    symlink(&outside, root.join("b")).unwrap();
    let (handle, is_done) = (File::open(&root).unwrap(), AtomicBool::new(false));
    let (mut texts, mut rejections) = (Vec::new(), 0);
    std::thread::scope(|scope| {
        let swapper = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                nix::fcntl::renameat2(&handle, "a", &handle, "b", nix::fcntl::RenameFlags::RENAME_EXCHANGE).unwrap();
            }
        });
        while (texts.len() < 2_000 || rejections < 2_000) && !swapper.is_finished() {
            match resolve(&root, Path::new("a/file"), Links::All).and_then(Found::read) {
                Ok(file) => texts.push(io::read_to_string(file).ok()),
                Err(_) => rejections += 1,
            }
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert!(texts.iter().all(|text| text.as_deref() == Some("inside")));
}
