//! `RULES.md` names a test for each rule: they have to exist.

use std::fs;
use std::path::{Path, PathBuf};

fn sources(folder: &Path, text: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&fs::read_to_string(path).unwrap());
        }
    }
}

#[test]
fn every_rule_names_tests_that_exist() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let mut all = String::new();
    sources(&root.join("src"), &mut all);
    sources(&root.join("tests"), &mut all);
    let rules = fs::read_to_string(root.join("RULES.md")).unwrap();
    let rows = rules
        .lines()
        .filter(|line| line.starts_with("| ") && !line.starts_with("| ---"));
    let mut named = 0;
    for row in rows {
        let shown_by = row.trim_end_matches('|').rsplit(" | ").next().unwrap();
        // Every second piece stands between backticks.
        for name in shown_by.split('`').skip(1).step_by(2) {
            named += 1;
            if name.contains('/') {
                assert!(root.join("../..").join(name).exists(), "{name}: {row}");
            } else {
                assert!(all.contains(&format!("fn {name}(")), "{name}: {row}");
            }
        }
    }
    assert!(named > 50, "only {named} tests are named");
}
