//! The file of `--secrets_key`.

use base64::prelude::{BASE64_STANDARD, Engine};

/// Parses one key per line, as 32 bytes in base64. `#` starts a comment.
///
/// Errors: what is wrong with the file, without any of its text.
pub fn parse_keys(text: &str) -> Result<Vec<[u8; 32]>, String> {
    const ADVICE: &str = "generate one with `openssl rand -base64 32`";
    let lines = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().trim());
    let keys = (1..)
        .zip(lines)
        .filter(|(_, line)| !line.is_empty())
        .map(|(number, line)| {
            let key = BASE64_STANDARD
                .decode(line)
                .ok()
                .and_then(|bytes| bytes.try_into().ok());
            key.ok_or_else(|| format!("line {number} is not a key of 32 bytes in base64; {ADVICE}"))
        });
    match keys.collect::<Result<Vec<_>, _>>()? {
        keys if keys.is_empty() => Err(format!("it contains no key; {ADVICE}")),
        keys => Ok(keys),
    }
}
