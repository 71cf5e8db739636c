//! Exit codes, which Mesos tells in words only: "Command exited with status 3", "Command terminated with signal Killed".

/// Ended, nobody knows how.
pub(crate) const UNKNOWN: i32 = 128;

/// What shells call the end by a signal.
pub(crate) fn of_signal(signal: i32) -> i32 {
    128 + signal
}

/// Signals as the C library names them, from 1.
const SIGNALS: [&str; 15] = [
    "Hangup",
    "Interrupt",
    "Quit",
    "Illegal instruction",
    "Trace/breakpoint trap",
    "Aborted",
    "Bus error",
    "Floating point exception",
    "Killed",
    "User defined signal 1",
    "Segmentation fault",
    "User defined signal 2",
    "Broken pipe",
    "Alarm clock",
    "Terminated",
];

/// The exit code in the message of a task's last status.
pub(crate) fn code(message: &str) -> Option<i32> {
    if let Some((_, status)) = message.split_once("exited with status ") {
        let digits = status.split(|c: char| !c.is_ascii_digit()).next()?;
        return digits.parse().ok();
    }
    let (_, signal) = message.split_once("terminated with signal ")?;
    let position = SIGNALS.iter().position(|name| signal.starts_with(name));
    let number = position.and_then(|position| i32::try_from(position + 1).ok());
    number.or_else(|| signal.trim().parse().ok()).map(of_signal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_signals_are_read_from_words() {
        assert_eq!(code("Command exited with status 3"), Some(3));
        assert_eq!(code("Command terminated with signal Killed"), Some(137));
        assert_eq!(
            code("Command terminated with signal Terminated (core dumped)"),
            Some(143)
        );
        assert_eq!(code("Command terminated with signal 34"), Some(162));
        assert_eq!(code("Executor terminated"), None);
    }
}
