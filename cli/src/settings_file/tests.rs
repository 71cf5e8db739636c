use super::*;

fn values(lines: &[Line]) -> Vec<String> {
    let assignments = lines.iter().filter_map(|it| it.given.as_ref());
    assignments.map(|(name, value)| format!("{name}={value}")).collect()
}

fn saved(lines: impl IntoIterator<Item = Line>) -> String {
    lines.into_iter().map(|it| it.text + "\n").collect()
}

/// A text, what systemd makes of it, and what its author means.
const READINGS: &[(&str, &[&str], &[&str])] = &[
    (" A = b c \t\r\n;B=1\n #C=1\nD=", &["A=b c", "D="], &["A=b c", "D="]),
    (
        "A='b\\\n$C'\nB=\"\\\"\\n\\\n\\$C\"",
        &["A=b\\\n$C", "B=\"\\n$C"],
        &["A=b\\\n$C", "B=\"\\n$C"],
    ),
    ("A=b;\\\n c\\ \nB=#1", &["A=b; c ", "B=#1"], &["A=b; c ", "B=#1"]),
    (r#"A={"b":"c #d"}"#, &[r#"A={"b":"c #d"}"#], &[r#"A={"b":"c #d"}"#]),
    ("A=b\\", &["A=b"], &["A=b"]),
    ("A=b\\\n", &["A=b"], &["A=b"]),
    ("#A=b\\\n# c\\", &[], &[]),
    ("\u{feff}A=b\n\u{a0}B=c", &[], &["A=b", "B=c"]),
    ("\u{feff}# a=b\nA=b\nexport A", &["A=b"], &["A=b"]),
    (
        "export A=\"b;c\"\nexport\tB=\"it's\"\nexports=1",
        &["exports=1"],
        &["A=b;c", "B=it's", "exports=1"],
    ),
    (
        "A=b # c\nB='d' # it's\nC= # e",
        &["A=b # c", "B=d# it's", "C=# e"],
        &["A=b", "B=d", "C="],
    ),
];

#[test]
fn a_repaired_file_gives_systemd_what_was_meant_and_any_file_can_be_appended_to() {
    for (text, given, meant) in READINGS {
        let lines = parse(text);
        assert_eq!(values(&lines), *given, "{text:?}");
        assert_eq!(
            lines.iter().any(|it| it.mistake().is_some()),
            given != meant,
            "{text:?}"
        );
        let closed = saved(lines.iter().cloned().map(Line::closed)) + "Z=1";
        assert_eq!(values(&parse(&closed)), [given, &["Z=1"][..]].concat(), "{closed:?}");

        let repaired = parse(&(saved(lines.into_iter().flat_map(|it| it.repaired().unwrap())) + "Z=1"));
        assert_eq!(values(&repaired), [meant, &["Z=1"][..]].concat(), "{text:?}");
        assert!(repaired.iter().all(|it| it.mistake().is_none()), "{repaired:?}");
    }
}

#[test]
fn an_unclear_line_is_named_without_its_value() {
    for (text, problem) in [
        ("--credential=secret", "is not of the form NAME=value"),
        ("MESOS_A: secret", "is not of the form NAME=value"),
        ("mesos_a=secret", "needs the prefix MESOS_"),
        ("A=\"secret\nB=1", "has a quote that is never closed"),
        ("A=\"{\"secret\":1}\"", "has text after a closing quote"),
        ("A=“secret”", "has typographic quotes"),
        ("export MESOS_A=secret MESOS_B=1", "has a second variable"),
        ("A=$(secret)", "has a $"),
        ("A=\"${secret}\"", "has a $"),
        ("A=secret # b \\\nB=1", "has a comment that ends with a backslash"),
        ("# secret \\\nB=1", "ends with a backslash"),
    ] {
        let lines = parse(&format!("A='1\r\n2'\r\n{text}"));
        let error = lines.into_iter().find_map(|it| it.repaired().err()).unwrap();
        assert!(error.starts_with(&format!("line 3 {problem}")), "{error}");
        assert!(!error.contains("secret"));
    }
}

#[test]
fn a_written_value_is_read_back_also_by_a_shell() {
    for value in ["", "/a/b", "a b;c", " #", "it's \"$A\" `b` \\", "a\nb", "größe"] {
        let text = Line::assigning("A", value).text;
        assert_eq!(values(&parse(&text)), [format!("A={value}")]);
        let script = format!("{text}\nprintf %s \"$A\"");
        let printed = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(printed.stdout, value.as_bytes());
    }
}

#[test]
fn a_service_warns_only_about_lines_that_have_not_reached_it() {
    let etc = tempfile::tempdir().unwrap();
    std::fs::write(etc.path().join("agent"), "export A=1\nexport B=2\nC=3 # c\nD=4\n").unwrap();
    let identity = etc.path().join("identity/agent").display().to_string();
    let variables = [("MESOS_TLS_DIR", &*identity), ("A", "1"), ("C", "3 # c")];
    let environment = variables.map(|(name, value)| (name.into(), value.into())).into();
    let found = warnings(&environment).unwrap();
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].contains("/agent: line 2 is ignored") && found[1].contains("line 3 has a comment"));
    std::fs::write(etc.path().join("agent"), "export MESOS_FIREWALL_RULES={}\n").unwrap();
    assert!(warnings(&environment).unwrap_err().contains("line 1 is ignored"));
}
