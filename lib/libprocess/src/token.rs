//! Tokens: random values by which two processes recognize each other's messages, since anybody can claim any sender.
//!
//! A token travels in a header that Apache Mesos ignores. It is as secret as the connection that carries it.

use std::fmt;

use seams::Seams;

/// The header of a message that carries its token.
pub(crate) const TOKEN_HEADER: &str = "Mesoraft-Token";

/// Hexadecimal digits of a token.
const DIGITS: usize = 32;

/// 128 random bits. `Debug` does not show them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token(u128);

impl Token {
    /// A new one.
    pub fn random(seams: &Seams) -> Token {
        let mut bytes = [0; 16];
        seams.entropy.fill(&mut bytes);
        Token(u128::from_le_bytes(bytes))
    }

    /// The inverse of [`Token::expose`]; `None` for any other text.
    pub fn parse(text: &str) -> Option<Token> {
        let is_well_formed = text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_well_formed.then(|| u128::from_str_radix(text, 16).ok().map(Token))?
    }

    /// The text that is sent. Must never be logged.
    pub fn expose(self) -> String {
        format!("{:0DIGITS$x}", self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Token(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exposed_text_shows_a_token_and_parses_to_it() {
        for token in [Token(1), Token(u128::MAX), Token::random(&Seams::real())] {
            assert_eq!(Token::parse(&token.expose()), Some(token));
            assert_eq!(format!("{token:?}"), "Token(..)");
        }
        for text in [
            "",
            "1",
            &"g".repeat(32),
            &"0".repeat(33),
            &format!("+{}", "1".repeat(31)),
        ] {
            assert_eq!(Token::parse(text), None, "{text}");
        }
    }
}
