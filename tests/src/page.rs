//! Reads commands from the pages of docs/operating.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};

/// Every other fenced block counts as commands, also one without a language.
const DATA_LANGUAGES: [&str; 5] = ["json", "nginx", "text", "toml", "yaml"];

thread_local! {
    /// Page, heading and number of each block that this thread's test has taken.
    pub static TAKEN: RefCell<BTreeSet<(String, String, usize)>> = RefCell::default();
}

/// The directory of the pages.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operating")
}

/// The text between two headings of any level.
#[derive(Default)]
pub struct Section {
    page: String,
    /// Without its marks.
    pub heading: String,
    prose: String,
    blocks: Vec<String>,
    data: Vec<String>,
}

/// Splits the text of a page.
pub fn parse(page: &str, text: &str) -> Vec<Section> {
    let (mut sections, mut current, mut lines) = (Vec::new(), Section::default(), text.lines());
    while let Some(line) = lines.next() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            let indent = &line[..line.len() - line.trim_start().len()];
            let body = lines.by_ref().map(|line| line.strip_prefix(indent).unwrap_or(line));
            let body = body.take_while(|line| *line != "```");
            let body: Vec<&str> = match language {
                "console" => body.filter_map(|line| line.strip_prefix("$ ")).collect(),
                _ => body.collect(),
            };
            match DATA_LANGUAGES.contains(&language) {
                true => current.data.push(body.join("\n")),
                false => current.blocks.push(body.join("\n")),
            }
        } else if line.starts_with('#') {
            sections.push(std::mem::take(&mut current));
            current.page = page.to_owned();
            current.heading = line.trim_start_matches('#').trim().to_owned();
        } else {
            current.prose += &format!("{line} ");
        }
    }
    sections.push(current);
    sections
}

/// All those of a page, such as `masters.md`.
pub fn sections(page: &str) -> Result<Vec<Section>> {
    let text = std::fs::read_to_string(directory().join(page)).with_context(|| format!("cannot read {page}"))?;
    Ok(parse(page, &text))
}

/// The first one with this heading.
pub fn section(page: &str, heading: &str) -> Result<Section> {
    let found = sections(page)?.into_iter().find(|section| section.heading == heading);
    found.with_context(|| format!("{page} has no section '{heading}'"))
}

impl Section {
    /// The number of its shell blocks.
    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// A whole shell block, counted from 0.
    pub fn block(&self, number: usize) -> Result<String> {
        TAKEN.with_borrow_mut(|taken| taken.insert((self.page.clone(), self.heading.clone(), number)));
        let block = self.blocks.get(number).cloned();
        block.with_context(|| format!("'{}' has no block {number}", self.heading))
    }

    /// A block in one of the [`DATA_LANGUAGES`], counted from 0.
    pub fn data(&self, number: usize) -> Result<String> {
        let block = self.data.get(number).cloned();
        block.with_context(|| format!("'{}' has no data block {number}", self.heading))
    }

    /// The commands of a block, for tests that act between them. Fails if the block has gained or lost one.
    pub fn commands<const N: usize>(&self, number: usize) -> Result<[String; N]> {
        let block = self.block(number)?.replace("\\\n", "");
        let commands: Vec<String> = block.lines().map(str::to_owned).collect();
        commands
            .try_into()
            .map_err(|found| anyhow!("expected {N} commands in '{}': {found:#?}", self.heading))
    }

    /// The first inline code that starts with `start`.
    pub fn inline(&self, start: &str) -> Result<String> {
        let mut spans = self.prose.split('`').skip(1).step_by(2);
        let found = spans.find(|span| span.starts_with(start)).map(str::to_owned);
        found.with_context(|| format!("'{}' does not mention `{start}`", self.heading))
    }

    /// The command for a table's synopsis, such as `agents gone AGENT [--yes]`, with only these of its optional parts.
    pub fn synopsis(&self, start: &str, options: &[&str]) -> Result<String> {
        let mut synopsis = self.inline(start)?;
        for option in options {
            synopsis = edit(&synopsis, &format!("[{option}]"), option)?;
        }
        let parts = synopsis.split(['[', ']']).step_by(2);
        Ok(format!("mesoraft {}", parts.collect::<String>()))
    }
}

/// Changes a command as the page's prose says. Fails if the command no longer has that part.
pub fn edit(command: &str, from: &str, to: &str) -> Result<String> {
    ensure!(command.contains(from), "no '{from}' in: {command}");
    Ok(command.replace(from, to))
}
