//! Rewrites the parts of RE2's syntax that `regex-syntax` reads differently.
//!
//! In RE2, `\d`, `\s`, `\w` and `\b` are ASCII, `\Q...\E` quotes, a brace that starts no repetition is a literal, and
//! classes have neither nesting nor set operators. Invalid syntax is passed on for the parser to report.

use regex_syntax::ast::ErrorKind;
use regex_syntax::{Error, escape_into};

/// A pattern for `regex-syntax`, and the properties that make it expensive to parse.
#[derive(Default)]
pub(super) struct Translated {
    pub(super) text: String,
    /// An upper bound of the class items that reach beyond ASCII.
    pub(super) wide_classes: usize,
    pub(super) folds_case: bool,
}

pub(super) fn translate(pattern: &str) -> Translated {
    let mut translator = Translator {
        rest: pattern,
        out: Translated::default(),
    };
    while let Some(next) = translator.next() {
        match next {
            '\\' => translator.escape(false),
            '[' => translator.class(),
            '(' => translator.group(),
            '{' if starts_with_bounds(translator.rest) => translator.push("{"),
            '{' | '#' => translator.literal(next),
            _ => translator.out.text.push(next),
        }
    }
    translator.out
}

/// The cause of a syntax error; the common ones in RE2's words, as Mesos reports them.
pub(super) fn cause(error: &Error, pattern: &str) -> String {
    match error {
        Error::Parse(error) => match error.kind() {
            ErrorKind::GroupUnclosed => format!("missing ): {pattern}"),
            ErrorKind::GroupUnopened => format!("unexpected ): {pattern}"),
            ErrorKind::ClassUnclosed => format!("missing ]: {pattern}"),
            ErrorKind::EscapeUnexpectedEof if pattern.ends_with('\\') => "trailing \\".into(),
            other => other.to_string(),
        },
        Error::Translate(error) => error.kind().to_string(),
        other => other.to_string(),
    }
}

/// Whether the text after a brace starts with `n}`, `n,}` or `n,m}`.
fn starts_with_bounds(text: &str) -> bool {
    let is_digit = |next: char| next.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    text.starts_with(is_digit) && rest.trim_start_matches(is_digit).starts_with('}')
}

struct Translator<'a> {
    rest: &'a str,
    out: Translated,
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Consumes everything up to and including `end`, and returns the part before it.
    fn until(&mut self, end: &str) -> &'a str {
        let (before, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        before
    }

    fn push(&mut self, text: &str) {
        self.out.text.push_str(text);
    }

    fn literal(&mut self, literal: char) {
        escape_into(literal.encode_utf8(&mut [0; 4]), &mut self.out.text);
    }

    fn group(&mut self) {
        if let Some(flags) = self.rest.strip_prefix('?') {
            // With `x`, which RE2 lacks, spaces could hide an `i` from this check.
            let mut flags = flags.chars().take_while(char::is_ascii_alphabetic);
            self.out.folds_case |= flags.any(|flag| matches!(flag, 'i' | 'x'));
        }
        self.push("(");
    }

    fn escape(&mut self, in_class: bool) {
        let Some(next) = self.next() else {
            return self.push("\\");
        };
        let is_wide = matches!(next, 'p' | 'P') || (in_class && matches!(next, 'D' | 'S' | 'W'));
        self.out.wide_classes += usize::from(is_wide);
        let is_octal = |digit: char| digit.is_digit(8);
        match next {
            'd' => self.push("[0-9]"),
            'D' => self.push("[^0-9]"),
            's' => self.push(r"[\t\n\f\r ]"),
            'S' => self.push(r"[^\t\n\f\r ]"),
            'w' => self.push("[0-9A-Za-z_]"),
            'W' => self.push("[^0-9A-Za-z_]"),
            'b' | 'B' if !in_class => self.push(&format!(r"(?-u:\{next})")),
            'Q' if !in_class => escape_into(self.until(r"\E"), &mut self.out.text),
            '<' | '>' => self.literal(next),
            'p' | 'P' | 'x' if self.rest.contains('}') && self.skip("{") => {
                let letter = match next {
                    'p' if self.skip("^") => 'P',
                    'P' if self.skip("^") => 'p',
                    same => same,
                };
                let name = self.until("}");
                self.push(&format!(r"\{letter}{{{name}}}"));
            }
            // Any other single digit would be a backreference.
            '0'..='7' if next == '0' || self.rest.starts_with(is_octal) => {
                let count = self.rest.chars().take(2).take_while(|digit| is_octal(*digit)).count();
                let (more, rest) = self.rest.split_at(count);
                self.rest = rest;
                let digits = std::iter::once(next)
                    .chain(more.chars())
                    .filter_map(|digit| digit.to_digit(8));
                self.push(&format!(r"\x{{{:x}}}", digits.fold(0, |code, digit| code * 8 + digit)));
            }
            _ => self.out.text.extend(['\\', next]),
        }
    }

    fn class(&mut self) {
        self.push("[");
        if self.skip("^") {
            self.push("^");
        }
        // The first item may be a literal `]`.
        while !self.rest.is_empty() {
            self.class_item();
            if self.skip("]") {
                return self.push("]");
            }
        }
    }

    fn class_item(&mut self) {
        let after_name = self
            .rest
            .strip_prefix("[:")
            .map(|name| name.trim_start_matches(|next| matches!(next, '^' | 'a'..='z')));
        if after_name.is_some_and(|rest| rest.starts_with(":]")) {
            let name = self.until("]");
            self.out.wide_classes += usize::from(name.contains('^'));
            return self.push(&format!("{name}]"));
        }
        let is_set = self
            .rest
            .strip_prefix('\\')
            .is_some_and(|rest| rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']));
        self.class_character();
        if !is_set && !self.rest.starts_with("-]") && self.skip("-") {
            self.out.wide_classes += usize::from(self.rest.starts_with(|end: char| end == '\\' || !end.is_ascii()));
            self.push("-");
            self.class_character();
        }
    }

    fn class_character(&mut self) {
        match self.next() {
            Some('\\') => self.escape(true),
            Some(literal) => self.literal(literal),
            None => {}
        }
    }
}
