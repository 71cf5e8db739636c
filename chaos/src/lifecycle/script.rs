//! The behavior of a task, as a command line that both a shell and a simulated machine understand.

use std::time::Duration;

/// The environment variable that holds a task's id.
pub const TASK_VARIABLE: &str = "LIFECYCLE_TASK";
/// If a fleet sets this environment variable, each task appends its id to the file that it names.
pub const STARTS_VARIABLE: &str = "LIFECYCLE_STARTS";
/// The path of a persistent volume in the sandbox.
pub const VOLUME_PATH: &str = "data";
/// The file in a volume that holds its token.
pub const TOKEN_FILE: &str = "token";
/// The exit code of [`Script::Verify`] if the token is missing or different.
pub const WRONG_TOKEN: u8 = 42;

const PROLOGUE: &str = r#"echo "$LIFECYCLE_TASK" >> "${LIFECYCLE_STARTS:-/dev/null}"; "#;
const FOREVER: &str = "exec sleep 1000000";

/// The behavior of a task. SIGTERM ends each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Script {
    /// Runs until it is killed.
    Forever,
    /// Exits after a time.
    Exit {
        /// The exit code.
        code: u8,
        /// The time, in whole milliseconds.
        after: Duration,
    },
    /// Durably writes this token, without a newline, to [`TOKEN_FILE`] in its volume. Exits with 0, or 1 if that fails.
    Write(String),
    /// Exits with 0 if its volume holds this token, and otherwise with [`WRONG_TOKEN`].
    Verify(String),
}

impl Script {
    /// The command line for `sh -c`.
    pub fn to_shell(&self) -> String {
        let file = format!("{VOLUME_PATH}/{TOKEN_FILE}");
        let body = match self {
            Script::Forever => FOREVER.to_owned(),
            Script::Exit { code, after } => {
                format!("sleep {}.{:03}; exit {code}", after.as_secs(), after.subsec_millis())
            }
            Script::Write(token) => format!("printf {token} > {file} && sync {file} || exit 1"),
            Script::Verify(token) => format!("grep -qx {token} {file} || exit {WRONG_TOKEN}"),
        };
        format!("{PROLOGUE}{body}")
    }

    /// The inverse of [`Script::to_shell`].
    pub fn parse(shell: &str) -> Option<Script> {
        let words: Vec<&str> = shell.strip_prefix(PROLOGUE)?.split(' ').collect();
        let script = match words[..] {
            ["exec", ..] => Script::Forever,
            ["sleep", seconds, "exit", code] => Script::Exit {
                code: code.parse().ok()?,
                after: Duration::from_millis(seconds.replace(['.', ';'], "").parse().ok()?),
            },
            ["printf", token, ..] => Script::Write(token.to_owned()),
            ["grep", _, token, ..] => Script::Verify(token.to_owned()),
            _ => return None,
        };
        (script.to_shell() == shell).then_some(script)
    }

    /// Whether it can exit with 0.
    pub(super) fn can_finish(&self) -> bool {
        !matches!(self, Script::Forever | Script::Exit { code: 1.., .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_parsed_from_its_command_line_and_nothing_else_is() {
        let after = Duration::from_millis(12_034);
        let token = || "t-1".to_owned();
        let exit = Script::Exit { code: 3, after };
        for script in [Script::Forever, exit, Script::Write(token()), Script::Verify(token())] {
            assert_eq!(Script::parse(&script.to_shell()), Some(script));
        }
        assert_eq!(Script::parse("sleep 1"), None);
        assert_eq!(Script::parse(&format!("{PROLOGUE}exec true")), None);
    }
}
