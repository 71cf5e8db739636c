//! Makes the text of users safe for terminals and logs.

/// Whether a character can move a cursor, begin a line or reverse the text around it.
fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// One line in which unprintable characters are escaped as in JSON. A line of JSON stays valid and keeps its value.
pub fn escaped(line: &str) -> String {
    let mut escaped = String::with_capacity(line.len());
    for character in line.chars() {
        match character {
            '\n' => escaped.push_str("\\n"),
            _ if is_unprintable(character) => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Text of others, cut to `characters_max`, with nothing in it that moves a cursor or reverses the text around it.
pub fn printable(text: &str, characters_max: usize) -> String {
    let mut characters = text.chars().map(|character| match character {
        '\n' | '\t' => ' ',
        _ if is_unprintable(character) => '\u{fffd}',
        _ => character,
    });
    let mut shown: String = characters.by_ref().take(characters_max).collect();
    if characters.next().is_some() {
        shown.push('…');
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::printable;

    #[test]
    fn control_characters_are_replaced_and_long_text_is_cut() {
        assert_eq!(printable("a\u{202e}b\x1b[2J\nc", 20), "a\u{fffd}b\u{fffd}[2J c");
        assert_eq!(printable("äöü", 3), "äöü");
        assert_eq!(printable("äöüß", 3), "äöü…");
    }
}
