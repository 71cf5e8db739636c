//! Terminal escape sequences (ECMA-48) in the output of tasks. `assets/live.js` recognizes the same ones.

const ESCAPE: char = '\x1b';

/// Splits text into pairs of plain text and the escape sequence that follows it. Either may be empty.
///
/// An incomplete sequence ends at the first character that cannot belong to it, so it never hides the next line.
pub fn split(mut text: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        if text.is_empty() {
            return None;
        }
        let (plain, rest) = text.split_at(text.find(ESCAPE).unwrap_or(text.len()));
        text = rest.strip_prefix(ESCAPE).map_or(rest, skip_sequence);
        Some((plain, &rest[..rest.len() - text.len()]))
    })
}

fn skip_sequence(text: &str) -> &str {
    if let Some(command) = text.strip_prefix(']') {
        let rest = command.trim_start_matches(|character| !matches!(character, '\x07' | ESCAPE | '\n'));
        return rest.strip_prefix('\x07').unwrap_or(rest);
    }
    let rest = match text.strip_prefix('[') {
        Some(control) => control.trim_start_matches(|character| matches!(character, ' '..='?')),
        None => text.trim_start_matches(|character| matches!(character, ' '..='/')),
    };
    rest.strip_prefix(|character| matches!(character, '0'..='~'))
        .unwrap_or(rest)
}

/// Whether a sequence only sets colors and font styles.
pub fn is_style(sequence: &str) -> bool {
    let parameters = sequence.strip_prefix("\x1b[").and_then(|rest| rest.strip_suffix('m'));
    parameters.is_some_and(|parameters| parameters.bytes().all(|byte| matches!(byte, b'0'..=b';')))
}

/// The text without its escape sequences.
pub fn strip(text: &str) -> String {
    split(text).map(|(plain, _)| plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_separated_without_losing_text() {
        for (text, plain) in [
            ("\x1b[1;32mok\x1b(B\x1b[m ä", "ok ä"),
            ("\x1b]8;;http://x\x1b\\link\x1b]0;title\x07!", "link!"),
            ("\x1b]unterminated\nnext\x1b[3", "\nnext"),
            ("\x1b\x1bä\x1b[€\x1b", "ä€"),
        ] {
            assert_eq!(strip(text), plain);
            assert_eq!(split(text).flat_map(<[&str; 2]>::from).collect::<String>(), text);
        }
        assert_eq!(
            ["\x1b[m", "\x1b[38;5;9m", "\x1b[2J", "\x1b[>4;2m"].map(is_style),
            [true, true, false, false]
        );
    }
}
