use proptest::prelude::*;

use super::*;

#[test]
fn patterns_match_the_whole_text_with_the_syntax_of_re2() {
    for (pattern, matching, other) in [
        ("r1", "r1", "r10"),
        ("r[0-9]", "r1", "xr1"),
        ("a|ab", "ab", "abc"),
        ("a*?", "aa", "b"),
        ("^a*$", "", "a\n"),
        ("(?m)a$", "a", "a\nb"),
        (".", "é", "\n"),
        ("(?i)é[a-c]", "ÉB", "eb"),
        (r"\d{1,2}", "12", "٣"),
        (r"[\w-.]+", "a-b.c", "é"),
        (r"\s\S\D\W", " aaé", "\x0baaé"),
        (r"a\b.", "aé", "ab"),
        (r"a\B.", "ab", "a-"),
        (r"\Qa.(\E+", "a.((", "ab("),
        ("a{,2}", "a{,2}", "aa"),
        ("{a}", "{a}", "a"),
        ("[a&&b[]+", "a&[", "c"),
        ("[^]a-]", "b", "]"),
        ("[+--]", ",", "."),
        ("[[:alpha:]_]+", "a_", ":"),
        (r"\<\101\x{42}\x43\>", "<ABC>", "ABC"),
        (r"\p{^Han}", "a", "中"),
        (
            r"(?P<host>[a-z0-9-]{1,63})\.example\.com",
            "a-1.example.com",
            "a.example.org",
        ),
    ] {
        let mut patterns = Patterns::default();
        assert_eq!(patterns.add(pattern), Ok(()), "{pattern}");
        assert_eq!(patterns.matches(pattern, matching), Some(true), "{pattern}");
        assert_eq!(patterns.matches(pattern, other), Some(false), "{pattern}");
    }
}

#[test]
fn invalid_and_expensive_patterns_are_rejected_with_the_cause() {
    for (pattern, cause) in [
        ("a)(b", "unexpected )"),
        ("[a", "missing ]"),
        ("a\\", "trailing \\"),
        ("*a", "repetition operator"),
        ("[z-a]", "invalid character class range"),
        (r"(a)\1", "backreferences"),
        ("(?!a)b", "look-around"),
        (r"\p{Nothing}", "not found"),
        ("((a{1000}){1000}){1000}", TOO_LARGE),
        (&"a".repeat(PATTERN_BYTES_MAX + 1), TOO_LARGE),
        (".*a.{30}", OVER_BUDGET),
        (&format!("(?i){}", r"[\s\S]".repeat(100)), OVER_BUDGET),
        (&format!("{}a{}", "(".repeat(1_000), ")".repeat(1_000)), "nested"),
    ] {
        let error = Patterns::default().add(pattern).unwrap_err();
        assert!(error.contains(cause), "{pattern}: {error}");
    }
}

#[test]
fn the_budget_covers_all_patterns_of_a_framework() {
    let accepted = |pattern: fn(usize) -> String| {
        let mut patterns = Patterns::default();
        (0..10_000)
            .take_while(|number| patterns.add(&pattern(*number)).is_ok())
            .count()
    };
    let distinct = accepted(|number| format!("rack-{number}-.*"));
    assert!((300..1_000).contains(&distinct), "{distinct}");
    assert!((8_000..10_000).contains(&accepted(|_| "rack-.*".into())));
    assert_eq!(accepted(|number| format!("rack-{number}")), 10_000);
}

proptest! {
    #[test]
    fn any_pattern_is_rejected_or_decides(pattern in r"[\\\[\](){}^:,?*|QEpxd07é-]{0,12}") {
        let mut patterns = Patterns::default();
        prop_assert_eq!(patterns.add(&pattern).is_ok(), patterns.matches(&pattern, "é0").is_some());
    }
}
