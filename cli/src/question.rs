//! Asking a person before something is done that cannot be undone.

use std::io::{BufRead, IsTerminal, Write};

/// Whether the person at the terminal agrees. Scripts, which have none, are not asked.
pub(crate) fn is_agreed(question: &str) -> bool {
    !has_terminal() || is_confirmed(question)
}

/// For the loss of data: scripts are asked too, and the end of their input means no.
pub(crate) fn is_confirmed(question: &str) -> bool {
    ask(question, &mut std::io::stdin().lock(), &mut std::io::stderr().lock())
}

/// Refuses a mere part of a name where nobody is asked: once `web-1` is forgotten, it is a unique part of `web-10`.
pub(crate) fn require_whole_name(typed: &str, id: &str, name: &str, yes: bool) -> anyhow::Result<()> {
    anyhow::ensure!(
        typed == id || typed == name || (!yes && has_terminal()),
        "'{typed}' matches {} only in part; with --yes or without a terminal, give the whole id or name",
        crate::output::shown(id)
    );
    Ok(())
}

/// `None` without a terminal or an answer.
pub(crate) fn read_line(question: &str) -> Option<String> {
    has_terminal().then(|| crate::output::complain(question))?;
    std::io::stdin().lines().next()?.ok()
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn ask(question: &str, input: &mut impl BufRead, output: &mut impl Write) -> bool {
    let mut answer = String::new();
    let asked = write!(output, "{} [y/N] ", crate::output::one_line(question)).and_then(|()| output.flush());
    asked.and_then(|()| input.read_line(&mut answer)).is_ok()
        && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_is_one() {
        for (answer, agrees) in [
            ("y\n", true),
            ("Yes\n", true),
            ("\n", false),
            ("", false),
            ("n\n", false),
            ("yet\n", false),
        ] {
            let mut shown = Vec::new();
            assert_eq!(ask("Sure?", &mut answer.as_bytes(), &mut shown), agrees, "{answer:?}");
            assert_eq!(shown, b"Sure? [y/N] ");
        }
    }
}
