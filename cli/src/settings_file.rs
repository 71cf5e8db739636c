//! The lines of a service's settings file: what systemd's `EnvironmentFile=` makes of each, and what its author meant.
//!
//! The two differ for what editors and shell scripts add, such as a byte order mark, `export` or a trailing comment.
//! Messages never quote a value, which may be a secret.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[cfg(test)]
mod tests;

const BLANKS: [char; 2] = [' ', '\t'];
const LINE_ENDS: [char; 2] = ['\n', '\r'];
/// What a backslash escapes in double quotes.
const ESCAPED: [char; 4] = ['"', '\\', '$', '`'];

/// A variable's name and value.
pub(crate) type Assignment = (String, String);

/// A line with its continuations.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    number: usize,
    /// Without its end.
    pub(crate) text: String,
    /// What systemd gives the service.
    pub(crate) given: Option<Assignment>,
    /// What the author meant, or why that is not clear.
    meant: Result<Option<Assignment>, &'static str>,
    /// The comment behind the value.
    comment: Option<String>,
    /// It ends the file, and would swallow a line that is added.
    is_open: bool,
}

impl Line {
    /// Reads the same in systemd and in a shell.
    pub(crate) fn assigning(name: &str, value: &str) -> Line {
        let is_plain = |it: char| it.is_alphanumeric() || "_-./:,=@+%".contains(it);
        let text = if value.chars().all(is_plain) {
            format!("{name}={value}")
        } else if !value.contains('\'') {
            format!("{name}='{value}'")
        } else {
            let escaped = value
                .chars()
                .flat_map(|it| ESCAPED.contains(&it).then_some('\\').into_iter().chain([it]));
            format!("{name}=\"{}\"", String::from_iter(escaped))
        };
        let given = Some((name.to_owned(), value.to_owned()));
        Line {
            meant: Ok(given.clone()),
            given,
            ..Line::without_effect(text)
        }
    }

    fn without_effect(text: String) -> Line {
        Line {
            number: 0,
            text,
            given: None,
            meant: Ok(None),
            comment: None,
            is_open: false,
        }
    }

    pub(crate) fn comment_out(&mut self) {
        *self = Line::without_effect(format!("#{}", self.text.replace('\n', "\n#")));
    }

    /// The same for systemd, but safe to append to.
    pub(crate) fn closed(self) -> Line {
        let closed = match &self.given {
            _ if !self.is_open => return self,
            Some((name, value)) => Line::assigning(name, value),
            None => Line::without_effect(format!("#{} ", self.text.replace(LINE_ENDS, " \n#"))),
        };
        Line {
            text: closed.text,
            is_open: false,
            ..self
        }
    }

    /// Lines from which systemd reads what this one means. Errors: that is not clear.
    pub(crate) fn repaired(self) -> Result<Vec<Line>, String> {
        match &self.meant {
            Err(problem) => Err(format!("line {} {problem}", self.number)),
            Ok(meant @ Some((name, value))) if *meant != self.given => {
                let comment = self.comment.clone().map(Line::without_effect);
                Ok(Vec::from_iter(
                    comment.into_iter().chain([Line::assigning(name, value)]),
                ))
            }
            Ok(_) => Ok(vec![self.closed()]),
        }
    }

    /// Why systemd may not read it as it is meant.
    pub(crate) fn mistake(&self) -> Option<String> {
        let problem = match (&self.meant, &self.given) {
            (Err(problem), _) => problem,
            (Ok(meant), given) if meant == given => return None,
            (_, None) => "is ignored; remove `export` or the byte order mark before the name",
            (_, Some(_)) => "has a comment that becomes part of the value; move it to a line of its own",
        };
        Some(format!("line {} {problem}", self.number))
    }
}

pub(crate) fn parse(text: &str) -> Vec<Line> {
    let (mut lines, mut rest, mut number) = (Vec::new(), text, 1);
    while !rest.is_empty() {
        let line = first_line(rest);
        rest = after_line_end(&rest[line.text.len()..]);
        let count = 1 + line.text.matches('\n').count();
        lines.push(Line { number, ..line });
        number += count;
    }
    lines
}

fn after_line_end(text: &str) -> &str {
    let rest = text.strip_prefix("\r\n");
    rest.or(text.strip_prefix(LINE_ENDS)).unwrap_or(text)
}

fn is_name(text: &str) -> bool {
    text.starts_with(|it: char| !it.is_ascii_digit()) && text.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
}

/// Also removes what is invisible in an editor.
fn trim(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || matches!(it, '\u{feff}' | '\u{200b}'))
}

fn is_comment(line: &str) -> bool {
    line.is_empty() || line.starts_with(['#', ';'])
}

fn first_line(text: &str) -> Line {
    let (physical, rest) = text.split_at(text.find(LINE_ENDS).unwrap_or(text.len()));
    let mut line = Line::without_effect(physical.to_owned());
    if is_comment(physical.trim_start_matches(BLANKS)) {
        if physical.ends_with('\\') {
            let next = after_line_end(rest).lines().next();
            line.is_open = next.is_none();
            if next.is_some_and(|it| !is_comment(trim(it))) {
                line.meant = Err("ends with a backslash, with which systemd before 254 ignores the next line");
            }
        }
        return line;
    }
    let (key, has_value) = physical.split_once('=').map_or((physical, false), |it| (it.0, true));
    let exported = trim(key).strip_prefix("export").filter(|it| it.starts_with(BLANKS));
    let name = trim(exported.unwrap_or(key));
    let is_harmless = if has_value {
        name.starts_with(['#', ';'])
    } else {
        is_comment(name) || exported.is_some()
    };
    if !is_harmless {
        line.meant = Err("is not of the form NAME=value");
    }
    if has_value {
        let value = Value::read(&text[key.len() + 1..]);
        line.text = text[..key.len() + 1 + value.length].to_owned();
        (line.comment, line.is_open) = (value.comment, value.is_open);
        line.given = Some((key.trim_matches(BLANKS).to_owned(), value.given)).filter(|it| is_name(&it.0));
        if name.to_ascii_uppercase().starts_with("MESOS_") && !name.starts_with("MESOS_") {
            line.meant = Err("needs the prefix MESOS_ in capitals");
        } else if is_name(name) {
            line.meant = value.meant.map(|it| Some((name.to_owned(), it)));
        }
    }
    line
}

/// What follows the `=`. For systemd, that is any number of quoted parts, and then unquoted text in which quotes are literal.
struct Value {
    length: usize,
    given: String,
    meant: Result<String, &'static str>,
    comment: Option<String>,
    is_open: bool,
}

impl Value {
    fn read(text: &str) -> Value {
        let (mut quoted, mut rest, mut problem, mut is_open) = (None::<String>, text, None, false);
        while let Some(quote) = rest.trim_start_matches(BLANKS).chars().next()
            && matches!(quote, '"' | '\'')
        {
            let (inside, is_double) = (&rest.trim_start_matches(BLANKS)[1..], quote == '"');
            let end = match is_double {
                true => unescaped(inside).find(|it| it.1 == quote).map(|it| it.0),
                false => inside.find(quote),
            };
            let part = &inside[..end.unwrap_or(inside.len())];
            *quoted.get_or_insert_default() += &if is_double { unquote(part) } else { part.to_owned() };
            problem = problem.or(expansion(part).filter(|_| is_double));
            (rest, is_open) = (end.map_or("", |end| &inside[end + 1..]), end.is_none());
        }
        let end = unescaped(rest).find(|it| LINE_ENDS.contains(&it.1));
        let tail = &rest[..end.map_or(rest.len(), |it| it.0)];
        let (bare, comment) = tail.split_at(comment_start(tail).unwrap_or(tail.len()));
        let problem = if is_open {
            Some("has a quote that is never closed")
        } else if quoted.is_some() && !trim(bare).is_empty() {
            Some("has text after a closing quote")
        } else if trim(bare).starts_with(['“', '”', '„', '‘', '’']) {
            Some("has typographic quotes; use \" or '")
        } else if bare.trim().split(BLANKS).skip(1).any(|it| it.starts_with("MESOS_")) {
            Some("has a second variable; give each a line of its own")
        } else if comment.contains('\n') || comment.ends_with('\\') {
            Some("has a comment that ends with a backslash")
        } else {
            problem.or(expansion(bare))
        };
        let quoted = quoted.unwrap_or_default();
        Value {
            length: text.len() - rest.len() + tail.len(),
            given: quoted.clone() + &unescape(tail),
            meant: problem.map_or_else(|| Ok(quoted + &unescape(bare)), Err),
            comment: (!comment.is_empty()).then(|| comment.to_owned()),
            is_open: is_open || (tail.len() - tail.trim_end_matches('\\').len()) % 2 == 1,
        }
    }
}

/// The characters that no backslash escapes, with their offsets.
fn unescaped(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut is_escaped = false;
    text.char_indices().filter(move |(_, it)| {
        let is_plain = !is_escaped && *it != '\\';
        is_escaped = !is_escaped && *it == '\\';
        is_plain
    })
}

/// As in a shell, but not inside the strings of unquoted JSON.
fn comment_start(text: &str) -> Option<usize> {
    let mut is_in_string = false;
    let found = unescaped(text).find(|(offset, it)| {
        is_in_string ^= *it == '"';
        *it == '#' && !is_in_string && text[..*offset].ends_with(BLANKS)
    });
    found.map(|it| it.0)
}

fn expansion(text: &str) -> Option<&'static str> {
    let begins_name = |it: char| it.is_ascii_uppercase() || matches!(it, '(' | '{');
    unescaped(text)
        .any(|(offset, it)| it == '`' || (it == '$' && text[offset + 1..].starts_with(begins_name)))
        .then_some("has a $ or `, which is not expanded; write the value itself, or put it in single quotes")
}

/// The content of double quotes.
fn unquote(text: &str) -> String {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()) {
            None => value.push(character),
            Some(None | Some('\n')) => {}
            Some(Some(escaped)) if ESCAPED.contains(&escaped) => value.push(escaped),
            Some(Some(other)) => value.extend(['\\', other]),
        }
    }
    value
}

/// Unquoted text, without the blanks around it.
fn unescape(text: &str) -> String {
    let (mut value, mut kept, mut characters) = (String::new(), 0, text.trim_start_matches(BLANKS).chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => value.extend(characters.next().filter(|it| !LINE_ENDS.contains(it))),
            _ => value.push(character),
        }
        if !BLANKS.contains(&character) {
            kept = value.len();
        }
    }
    value.truncate(kept);
    value
}

/// The settings file of this process, if `init` or `join` has installed it, or if it is one of the packaged units.
fn own_file(environment: &BTreeMap<String, String>) -> Option<PathBuf> {
    let of_identity = environment.get("MESOS_TLS_DIR").map(Path::new).and_then(|identity| {
        let directory = identity.parent().filter(|it| it.ends_with("identity"))?;
        Some(directory.with_file_name(identity.file_name()?))
    });
    of_identity.or_else(|| {
        environment
            .get("SYSTEMD_EXEC_PID")
            .filter(|it| **it == std::process::id().to_string())?;
        let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        let (role, _) = groups.split_once("/mesoraft-")?.1.split_once(".service")?;
        Some(Path::new("/etc/mesoraft").join(role))
    })
}

/// The lines of a service's settings file that have not reached it as they are meant. It may also have been started by a
/// shell, which understands them.
///
/// Errors: one of them is a restriction.
pub(crate) fn warnings(environment: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
    let file = own_file(environment);
    // Only root may be able to read it.
    let Some((text, file)) = file.and_then(|it| Some((std::fs::read_to_string(&it).ok()?, it))) else {
        return Ok(Vec::new());
    };
    let lines = parse(&text);
    let given = BTreeMap::from_iter(lines.iter().filter_map(|it| it.given.clone()));
    let is_read_as_by_systemd = |line: &&Line| {
        let assignment = line
            .meant
            .as_ref()
            .ok()
            .and_then(Option::as_ref)
            .or(line.given.as_ref());
        assignment.is_none_or(|(name, _)| environment.get(name) == given.get(name))
    };
    let judge = |line: &Line| {
        let mistake = format!("{}: {}", file.display(), line.mistake()?);
        let is_lifted = matches!(&line.meant, Ok(Some((name, _))) if crate::flags::restricts(name) && !environment.contains_key(name));
        Some(if is_lifted { Err(mistake) } else { Ok(mistake) })
    };
    lines.iter().filter(is_read_as_by_systemd).filter_map(judge).collect()
}
