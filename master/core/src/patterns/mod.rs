//! The regular expressions of offer constraints: RE2 syntax, matched against the whole text.
//!
//! Each is compiled to a complete DFA, so that the allocator pays one table lookup per byte for any pattern. The
//! expensive part is compilation, which has a budget per framework.

mod re2;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::{primitives::StateID, start};
use regex_automata::{Anchored, MatchKind};
use regex_syntax::hir::{Hir, Look};

/// The memory that Mesos allows RE2 for one expression; no longer pattern fits there.
const PATTERN_BYTES_MAX: usize = 4_096;
/// The NFA compiler recurses once per level.
const NESTING_MAX: u32 = 64;
const NFA_BYTES_MAX: usize = 64 << 10;

/// Work for all patterns of a framework. The unit is the work for one byte of a small pattern's DFA.
const BUDGET: usize = 2 << 20;
/// Each use of a pattern is matched against every agent.
const COST_OF_USE: usize = 256;
const COST_OF_PATTERN_BYTE: usize = 16;
/// A Unicode class has hundreds of ranges.
const COST_OF_WIDE_CLASS: usize = 4 << 10;
/// Case folding visits every code point of a class.
const COST_OF_FOLDED_WIDE_CLASS: usize = 256 << 10;
/// The work for a DFA transition grows with the NFA, by one unit for this many states.
const NFA_STATES_PER_UNIT: usize = 64;

const TOO_LARGE: &str = "pattern too large - compile failed";
const OVER_BUDGET: &str = "the regular expressions of this framework exceed the complexity limit";

/// The compiled patterns of one framework.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    compiled: BTreeMap<String, Matcher>,
    spent: usize,
}

#[derive(Debug)]
struct Matcher {
    dfa: Box<dense::DFA<Vec<u32>>>,
    start: StateID,
}

impl Patterns {
    /// Adds one use of a pattern. Errors: why it is invalid or too expensive.
    pub(crate) fn add(&mut self, pattern: &str) -> Result<(), String> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(TOO_LARGE.into());
        }
        if is_literal(pattern) {
            return Ok(());
        }
        self.spend(COST_OF_USE)?;
        if !self.compiled.contains_key(pattern) {
            let parsed = self.parse(pattern)?;
            let matcher = self.compile(parsed)?;
            self.compiled.insert(pattern.to_owned(), matcher);
        }
        Ok(())
    }

    /// Whether the pattern matches the whole text; `None` if it has not been added.
    pub(crate) fn matches(&self, pattern: &str, text: &str) -> Option<bool> {
        let Some(Matcher { dfa, start }) = self.compiled.get(pattern) else {
            return is_literal(pattern).then(|| pattern == text);
        };
        let state = text.bytes().fold(*start, |state, byte| dfa.next_state(state, byte));
        Some(dfa.is_match_state(dfa.next_eoi_state(state)))
    }

    fn spend(&mut self, cost: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > BUDGET {
            return Err(OVER_BUDGET.into());
        }
        Ok(())
    }

    fn parse(&mut self, pattern: &str) -> Result<Hir, String> {
        let translated = re2::translate(pattern);
        let per_class = if translated.folds_case {
            COST_OF_FOLDED_WIDE_CLASS
        } else {
            COST_OF_WIDE_CLASS
        };
        self.spend(translated.text.len() * COST_OF_PATTERN_BYTE + translated.wide_classes * per_class)?;
        let mut parser = regex_syntax::ParserBuilder::new().nest_limit(NESTING_MAX).build();
        parser
            .parse(&translated.text)
            .map_err(|error| re2::cause(&error, pattern))
    }

    fn compile(&mut self, parsed: Hir) -> Result<Matcher, String> {
        let config = thompson::Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(NFA_BYTES_MAX));
        let nfa = thompson::Compiler::new()
            .configure(config)
            .build_from_hir(&Hir::concat(vec![parsed, Hir::look(Look::End)]))
            .map_err(|error| {
                error
                    .size_limit()
                    .map_or_else(|| error.to_string(), |_| TOO_LARGE.into())
            })?;
        let weight = 1 + nfa.states().len() / NFA_STATES_PER_UNIT;
        let config = dense::Config::new()
            .start_kind(StartKind::Anchored)
            .match_kind(MatchKind::All)
            .accelerate(false)
            .dfa_size_limit(Some(BUDGET.saturating_sub(self.spent) / weight))
            .determinize_size_limit(Some(BUDGET));
        let dfa = dense::Builder::new()
            .configure(config)
            .build_from_nfa(&nfa)
            .map_err(|error| {
                if error.is_size_limit_exceeded() {
                    OVER_BUDGET.into()
                } else {
                    error.to_string()
                }
            })?;
        self.spend(nfa.memory_usage() + dfa.memory_usage() * weight)?;
        let start = dfa
            .start_state(&start::Config::new().anchored(Anchored::Yes))
            .map_err(|error| error.to_string())?;
        Ok(Matcher {
            dfa: Box::new(dfa),
            start,
        })
    }
}

/// A pattern without metacharacters matches only itself.
fn is_literal(pattern: &str) -> bool {
    !pattern.contains(['\\', '.', '+', '*', '?', '(', ')', '|', '[', '{', '^', '$'])
}
