//! The order of the crate's modules: each imports only from those that `ARCHITECTURE.md` draws below it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The first line of the drawing. Its second word marks the column of the modules.
const HEADER: &str = "layer       module ";

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// From the top down.
fn drawn_order(architecture: &str) -> Vec<&str> {
    let column = HEADER.find("module").unwrap();
    let lines = architecture
        .lines()
        .skip_while(|line| !line.starts_with(HEADER))
        .skip(1);
    let lines = lines.take_while(|line| *line != "```");
    let cells = lines.filter_map(|line| line[line.char_indices().nth(column)?.0..].split(' ').next());
    cells.filter(|cell| !cell.is_empty()).collect()
}

/// A file without its comments, and without the modules of tests, which may assemble any layers.
fn product_code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut code = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if code.last() != Some(&"#[cfg(test)]") || declared_module(line).is_none() {
            code.push(line);
        } else {
            code.pop();
        }
    }
    code.join("\n")
}

fn declared_module(line: &str) -> Option<&str> {
    let (visibility, name) = line.strip_suffix(';')?.split_once("mod ")?;
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(name)
}

/// The first name of each path that begins with `prefix`, also in groups such as `crate::{a, b::{c, d}}`.
fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let word = |text: &'a str| {
        let mut words = text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().filter(|word| !word.is_empty())
    };
    let mut names = Vec::new();
    for rest in code.match_indices(prefix).map(|(at, _)| &code[at + prefix.len()..]) {
        names.extend(word(rest));
        let mut depth = 0;
        for (at, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => names.extend(word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

/// The file of a module, and those of the modules in it, each with its depth.
fn files(module: &Path, depth: usize) -> Vec<(PathBuf, usize, String)> {
    let path = module.with_extension("rs");
    let code = product_code(&read(&path));
    let children = code.lines().filter_map(declared_module);
    let mut found = Vec::from_iter(children.flat_map(|child| files(&module.join(child), depth + 1)));
    found.push((path, depth, code));
    found
}

/// The module that a name at the crate's root is, or comes from. `None` for what `lib.rs` defines itself.
fn owner<'a>(root: &'a str, name: &str) -> Option<&'a str> {
    let exports = root.lines().filter_map(|line| line.strip_prefix("pub use "));
    let mut exports = exports.filter(|line| line.split([':', '{', '}', ',', ' ', ';']).any(|word| word == name));
    let module = root.lines().filter_map(declared_module).find(|module| *module == name);
    module.or_else(|| exports.next()?.split("::").next())
}

#[test]
fn each_module_imports_only_from_those_drawn_below_it() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let architecture = read(&package.join("../ARCHITECTURE.md"));
    let (order, root) = (
        drawn_order(&architecture),
        product_code(&read(&package.join("src/lib.rs"))),
    );
    let modules = BTreeSet::from_iter(root.lines().filter_map(declared_module));
    assert_eq!(
        BTreeSet::from_iter(order.clone()),
        modules,
        "ARCHITECTURE.md must draw every module"
    );

    let mut upwards = BTreeSet::new();
    for (level, module) in order.iter().enumerate() {
        for (path, depth, code) in files(&package.join("src").join(module), 1) {
            let names = [
                names_after(&code, "crate::"),
                names_after(&code, &"super::".repeat(depth)),
            ];
            for imported in names.concat().into_iter().filter_map(|name| owner(&root, name)) {
                if order[..level].contains(&imported) {
                    upwards.insert(format!("{} imports from `{imported}`", path.display()));
                }
            }
        }
    }
    assert!(
        upwards.is_empty(),
        "pass a handle or a value down instead: {upwards:#?}"
    );
}

#[test]
fn imports_are_found_in_groups_and_behind_exports_but_not_in_comments_or_tests() {
    let text = "// crate::a\nuse crate::{b::{x, y}, C};\n#[cfg(test)]\nmod d;\nmod e;\nfn f() { crate::g::h(1, 2) }\n\
                #[cfg(test)]\nmod tests {\nuse crate::i;\n}";
    let code = product_code(text);
    assert_eq!(names_after(&code, "crate::"), ["b", "C", "g"]);
    assert!(code.lines().filter_map(declared_module).eq(["e"]));
    let root = "mod b;\npub use g::h::{C, D};\npub type NodeId = u64;";
    assert_eq!(
        ["b", "C", "NodeId"].map(|name| owner(root, name)),
        [Some("b"), Some("g"), None]
    );
}
