//! The manual against the product: links lead somewhere, and commands, flags and metrics that are named exist.

mod runbook;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{PATIENCE, binary};
use cluster_tests::http;

/// Names the flags of Apache Mesos, also those that are not there.
const COMPATIBILITY: &str = "docs/reference/compatibility.md";
/// Commands whose flags are not those of `mesoraft`.
const OTHER_PROGRAMS: [&str; 3] = ["cargo xtask bench ", "marathon ", "mesos-agent "];
/// Variables of cassandra-mesos, and of the Java bindings of libmesos.
const OTHER_SETTINGS: [&str; 2] = ["MESOS_AUTHENTICATE", "MESOS_NATIVE_JAVA_LIBRARY"];
/// The heading of a list of commands in a help.
const COMMANDS: &str = "\nCommands:\n";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Every page by its path from the root.
fn pages() -> Result<BTreeMap<String, String>> {
    let root = root();
    let mut pages = BTreeMap::new();
    for folder in [
        "",
        "docs",
        "docs/internals",
        "docs/kubernetes",
        "docs/operating",
        "docs/reference",
        "docs/security",
    ] {
        for entry in fs::read_dir(root.join(folder))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.ends_with(".md") {
                let path = Path::new(folder).join(name).display().to_string();
                let text = fs::read_to_string(root.join(&path))?;
                pages.insert(path, text);
            }
        }
    }
    Ok(pages)
}

/// The text without its code, and the code: blocks, and what stands between backquotes.
fn split_code(page: &str) -> (String, Vec<String>) {
    let (mut prose, mut code) = (String::new(), Vec::new());
    for (index, part) in page.split("\n```").enumerate() {
        if index % 2 == 1 {
            code.push(part.split_once('\n').map_or("", |(_, block)| block).to_owned());
            continue;
        }
        for (index, part) in part.split('`').enumerate() {
            match index % 2 {
                0 => prose.push_str(part),
                _ => code.push(part.to_owned()),
            }
        }
        prose.push('\n');
    }
    (prose, code)
}

/// What a browser can jump to: headings as code hosts name them, and named anchors.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let without_blocks = page.split("\n```").step_by(2).collect::<Vec<_>>().join("\n");
    for line in without_blocks.lines() {
        if let Some(heading) = line.strip_prefix('#') {
            let heading = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            anchors.insert(kept.map(|c| if c == ' ' { '-' } else { c }).collect());
        }
        for named in line.split("<a id=\"").skip(1) {
            anchors.extend(named.split('"').next().map(str::to_owned));
        }
    }
    anchors
}

#[test]
fn every_link_leads_somewhere() -> Result<()> {
    let pages = pages()?;
    let mut broken = Vec::new();
    for (path, page) in &pages {
        let folder = Path::new(path).parent().unwrap_or(Path::new(""));
        let (prose, _) = split_code(page);
        let targets = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.starts_with("http")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() {
                root().join(path)
            } else {
                root().join(folder).join(file)
            };
            let leads = match fs::read_to_string(&file) {
                Ok(text) => anchor.is_empty() || anchors(&text).contains(anchor),
                Err(_) => file.exists() && anchor.is_empty(),
            };
            if !leads {
                broken.push(format!("{path}: {target}"));
            }
        }
    }
    ensure!(pages.len() > 10, "only {} pages were found", pages.len());
    ensure!(broken.is_empty(), "links that lead nowhere:\n{}", broken.join("\n"));
    Ok(())
}

/// The help of `mesoraft` and of each command below it, by its words.
fn helps(words: &[String], helps: &mut BTreeMap<Vec<String>, String>) -> Result<()> {
    let output = Command::new(binary()?).args(words).arg("--help").output()?;
    let help = String::from_utf8(output.stdout)?;
    let commands = help.split_once(COMMANDS).map_or("", |(_, rest)| rest);
    let commands = commands.split("\n\n").next().unwrap_or_default();
    // Continued lines are indented further.
    let names = commands.lines().filter_map(|line| line.strip_prefix("  "));
    for name in names
        .filter(|line| !line.starts_with(' '))
        .filter_map(|line| line.split(' ').next())
    {
        if name != "help" {
            self::helps(&[words, &[name.to_owned()]].concat(), helps)?;
        }
    }
    helps.insert(words.to_vec(), help);
    Ok(())
}

/// The flags in a text, without their values; not those that stand for several (`--authenticate_…`).
fn flags(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "[('\"`|,".contains(c))
        .filter(|word| word.len() > 2 && word.starts_with("--"))
        .map(|word| {
            let end = word.find(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
            &word[..end.unwrap_or(word.len())]
        })
        .filter(|flag| !flag.ends_with('_'))
}

fn has(help: &str, flag: &str) -> bool {
    flags(help).any(|known| known == flag)
}

/// The longest command that the words begin with, and the first word behind it that is no flag.
fn command_of<'a>(typed: &'a str, known: &BTreeMap<Vec<String>, String>) -> (Vec<String>, Option<&'a str>) {
    let mut words: Vec<String> = Vec::new();
    for word in typed.split_whitespace().filter(|word| !word.starts_with('-')) {
        words.push(word.to_owned());
        if !known.contains_key(&words) {
            words.pop();
            return (words, Some(word));
        }
    }
    (words, None)
}

/// The subcommands and flags after `mesoraft` that do not exist.
fn mistakes(typed: &str, known: &BTreeMap<Vec<String>, String>) -> Vec<String> {
    let (words, rest) = command_of(typed, known);
    let help = &known[&words];
    let has_commands = !words.is_empty() && help.contains(COMMANDS);
    let command = rest.filter(|word| has_commands && word.starts_with(|c: char| c.is_ascii_lowercase()));
    let unknown = command.into_iter().chain(flags(typed).filter(|flag| !has(help, flag)));
    unknown
        .map(|word| format!("'mesoraft {}' has no {word}", words.join(" ")))
        .collect()
}

#[test]
fn every_command_and_flag_exists() -> Result<()> {
    let mut known = BTreeMap::new();
    helps(&[], &mut known)?;
    let everything = known.values().map(String::as_str).collect::<Vec<_>>().join("\n");
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for (path, page) in pages()?.iter().filter(|(path, _)| *path != COMPATIBILITY) {
        for code in split_code(page).1 {
            let code = code.replace("\\\n", " ");
            let is_ours = |line: &&str| !OTHER_PROGRAMS.iter().any(|program| line.starts_with(program));
            for line in code.lines().filter(is_ours) {
                let line = line.split(" #").next().unwrap_or_default();
                let Some((_, typed)) = line.split_once("mesoraft ") else {
                    let ours = flags(line).filter(|flag| flag.contains('_'));
                    wrong.extend(
                        ours.filter(|flag| !has(&everything, flag))
                            .map(|flag| format!("{path}: no command has {flag}")),
                    );
                    continue;
                };
                let typed = typed.split([';', '|', '&']).next().unwrap_or_default();
                seen += 1;
                wrong.extend(mistakes(typed, &known).into_iter().map(|it| format!("{path}: {it}")));
            }
        }
    }
    ensure!(seen > 50, "only {seen} commands were found");
    ensure!(wrong.is_empty(), "the manual is wrong:\n{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn every_setting_of_the_operators_pages_exists() -> Result<()> {
    let mut known = BTreeMap::new();
    helps(&[], &mut known)?;
    let everything = known.into_values().collect::<Vec<_>>().join("\n");
    for (path, page) in pages()?.iter().filter(|(path, _)| path.starts_with("docs/operating")) {
        let words = page.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let ours = words.filter(|word| !OTHER_SETTINGS.contains(word));
        for flag in ours.filter_map(|word| word.strip_prefix("MESOS_")) {
            ensure!(
                flag.is_empty() || has(&everything, &format!("--{}", flag.to_lowercase())),
                "{path}: MESOS_{flag} is no setting"
            );
        }
    }
    Ok(())
}

/// `a/{b,c}_d` stands for `a/b_d` and `a/c_d`.
fn expanded(name: &str) -> Vec<String> {
    let Some((before, rest)) = name.split_once('{') else {
        return vec![name.to_owned()];
    };
    let (choices, after) = rest.split_once('}').unwrap_or((rest, ""));
    let each = choices
        .split(',')
        .flat_map(|choice| expanded(&format!("{before}{choice}{after}")));
    each.collect()
}

#[test]
fn every_metric_exists() -> Result<()> {
    let backups = tempfile::tempdir()?;
    let mut cluster = cluster_tests::zookeeper::store()
        .masters(1)
        .agents(1)
        .master_flag("--follower_mode=relay")
        .master_flag(&format!("--backup_dir={}", backups.path().display()))
        .start()?;
    cluster.wait_for_agents(1)?;
    let master = cluster.leader_port()?;
    let mut known = BTreeSet::new();
    for port in [master, cluster.agent_port(0)] {
        let answer = http::get(port, "/metrics/snapshot", PATIENCE)?.json()?;
        known.extend(answer.as_object().context("no object")?.keys().cloned());
    }
    let for_prometheus = http::get(master, "/metrics", PATIENCE)?.text();
    let page = fs::read_to_string(root().join("docs/reference/metrics.md"))?;
    let (_, code) = split_code(&page);
    let families = [
        "master/",
        "slave/",
        "raft/",
        "registrar/",
        "detection/",
        "zookeeper/",
        "relay/",
        "backup/",
        "allocator/",
        "containerizer/",
        "gc/",
        "tls/",
    ];
    let named = code
        .iter()
        .filter(|code| families.iter().any(|family| code.starts_with(family)));
    // Some stand for a kind of names, or come with the first event.
    let named = named.filter(|name| !name.contains(['<', '*', '…', ' ']));
    let missing: Vec<String> = named
        .flat_map(|name| expanded(name))
        .filter(|name| !known.contains(name))
        .collect();
    ensure!(
        missing.is_empty(),
        "docs/reference/metrics.md names what is not there: {missing:?}"
    );

    let alerts = fs::read_to_string(root().join("docs/monitoring/alerts.yaml"))?;
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let watched: BTreeSet<&str> = alerts
        .split(|c| !is_part(c))
        .filter(|word| word.starts_with("mesoraft_"))
        .collect();
    ensure!(watched.len() > 5, "no metrics are watched");
    for name in watched {
        ensure!(
            for_prometheus.contains(&format!("# TYPE {name} ")),
            "alerts.yaml watches {name}, which is not there"
        );
    }
    cluster.passed()
}

#[test]
fn everything_that_the_threat_model_rules_out_has_a_test() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/security/threat-model.md"))?;
    let mut sources = Command::new("grep");
    sources.args([
        "-rhA2",
        "--include=*.rs",
        "test]",
        "tests/tests",
        "agent/tests",
        "master/server/src",
        "zookeeper/tree/src",
    ]);
    let tests = String::from_utf8(sources.current_dir(root()).output()?.stdout)?;
    let claims: Vec<&str> = page
        .lines()
        .filter(|line| line.contains("cannot") || line.contains("nobody can"))
        .collect();
    ensure!(claims.len() > 10, "{claims:?}");
    for claim in claims {
        let last_cell = claim
            .trim_end_matches('|')
            .rsplit_once('|')
            .map_or("", |(_, cell)| cell);
        let names: Vec<&str> = last_cell.split('`').skip(1).step_by(2).collect();
        let exists = |name: &&str| tests.contains(&format!("fn {name}()"));
        ensure!(!names.is_empty() && names.iter().all(exists), "no such test: {claim}");
    }
    Ok(())
}
