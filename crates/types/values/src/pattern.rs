//! The only place that compiles regular expressions and globs. `clippy.toml` forbids the
//! constructors of the regex crates elsewhere.
//!
//! A few bytes of pattern can take a long time to compile: `(?i)\p{Any}` folds the case of a
//! million characters, and `\w{20}` builds an automaton of a megabyte. A limit on the compiled size
//! does not bound that time, nor the sum over many patterns. So each pattern is measured on its
//! syntax tree first, and all patterns of one request share a [`PatternBudget`].

mod cost;

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use regex_automata::meta::{self, Regex};
use regex_syntax::{
    ast::{self, Ast, Span},
    hir::translate::TranslatorBuilder,
};

use self::cost::Cost;

/// The work that the patterns of one request may take, in the units of [`Cost`].
const BUDGET: u64 = 100_000;
/// The maximum size of one compiled pattern, and of the cache that it fills while matching.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// The reason why a pattern was not compiled. It never quotes the pattern, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern is malformed.
    #[error("{reason} at character {column}")]
    Syntax {
        /// What is wrong.
        reason: String,
        /// The 1-based position, in characters.
        column: usize,
    },
    /// This pattern alone is too costly.
    #[error(
        "the pattern is too complex; use a shorter one, smaller counts in `{{}}`, or `[a-z0-9_]` \
         instead of `\\w`"
    )]
    TooComplex,
    /// Earlier patterns have used up the budget.
    #[error(
        "the patterns are too complex in total; use fewer at once, or `[a-z0-9_]` instead of `\\w`"
    )]
    BudgetExceeded,
}

impl PatternError {
    fn syntax(pattern: &str, reason: impl ToString, span: &Span) -> Self {
        let before = pattern.get(..span.start.offset).unwrap_or(pattern);
        Self::Syntax { reason: reason.to_string(), column: before.chars().count() + 1 }
    }
}

/// A compiled pattern. Clones share the automaton.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Arc<Regex>,
    width: u64,
}

impl Pattern {
    /// Returns an estimate of the steps that a search takes per byte of text, at worst.
    pub fn steps_per_byte(&self) -> u64 {
        self.width
    }
}

impl Deref for Pattern {
    type Target = Regex;

    fn deref(&self) -> &Regex {
        &self.regex
    }
}

/// Compiles the patterns of one request, until their estimated cost reaches a limit. A pattern that
/// is repeated is compiled and counted once.
#[derive(Debug, Default)]
pub struct PatternBudget {
    spent: u64,
    compiled: BTreeMap<String, Pattern>,
}

impl PatternBudget {
    /// Compiles a regular expression in RE2 syntax.
    pub fn regex(&mut self, text: &str) -> Result<Pattern, PatternError> {
        if let Some(pattern) = self.compiled.get(text) {
            return Ok(pattern.clone());
        }
        let pattern = self.compile(text, true)?;
        self.compiled.insert(text.to_owned(), pattern.clone());
        Ok(pattern)
    }

    /// Compiles a regular expression for text that may not be UTF-8.
    pub fn bytes_regex(&mut self, text: &str) -> Result<Pattern, PatternError> {
        self.compile(text, false)
    }

    /// Compiles a glob that matches a whole path. `*` and `?` do not match a slash.
    pub fn glob(&mut self, text: &str) -> Result<Pattern, PatternError> {
        let parts = text.chars().map(|c| match c {
            '*' => "[^/]*".to_owned(),
            '?' => "[^/]".to_owned(),
            '[' | ']' | '-' | '^' => c.to_string(),
            c => regex_syntax::escape(&c.to_string()),
        });
        self.regex(&format!("^{}$", parts.collect::<String>()))
    }

    /// Returns the fraction of the budget that has been used, from 0 to 1.
    pub fn used(&self) -> f64 {
        self.spent as f64 / BUDGET as f64
    }

    fn compile(&mut self, text: &str, is_utf8: bool) -> Result<Pattern, PatternError> {
        let (tree, cost) = measure(text)?;
        if self.spent + cost.total() > BUDGET {
            return Err(PatternError::BudgetExceeded);
        }
        self.spent += cost.total();
        let translated = TranslatorBuilder::new().utf8(is_utf8).build().translate(text, &tree);
        let translated =
            translated.map_err(|error| PatternError::syntax(text, error.kind(), error.span()))?;
        // These accelerators can take a hundred times longer to build than the automaton, and the
        // syntax does not tell when: `[a-j][a-j]x` gets a search table for a hundred strings.
        let config = meta::Config::new()
            .auto_prefilter(false)
            .onepass(false)
            .dfa(false)
            .utf8_empty(is_utf8)
            .nfa_size_limit(Some(MAX_COMPILED_BYTES))
            .hybrid_cache_capacity(MAX_COMPILED_BYTES);
        #[expect(clippy::disallowed_methods, reason = "the pattern has been measured")]
        let regex = meta::Builder::new().configure(config).build_from_hir(&translated);
        let regex = regex.map_err(|_| PatternError::TooComplex)?;
        Ok(Pattern { regex: Arc::new(regex), width: cost.width })
    }
}

/// Checks a regular expression as far as is possible in linear time, without compiling it.
pub(crate) fn check(text: &str) -> Result<(), PatternError> {
    measure(text).map(drop)
}

fn measure(text: &str) -> Result<(Ast, Cost), PatternError> {
    if text.len() as u64 > BUDGET {
        return Err(PatternError::TooComplex);
    }
    let tree = ast::parse::Parser::new().parse(text);
    let tree = tree.map_err(|error| PatternError::syntax(text, error.kind(), error.span()))?;
    let cost = Cost::estimate(&tree);
    if cost.total() > BUDGET { Err(PatternError::TooComplex) } else { Ok((tree, cost)) }
}

/// Compiles a regular expression that is part of the program or of a test.
///
/// # Panics
///
/// If it is invalid.
#[expect(clippy::disallowed_methods, reason = "no user chooses the pattern")]
pub fn trusted_regex(text: &str) -> regex::Regex {
    regex::Regex::new(text).expect("a pattern in the source code is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(text: &str) -> Result<Pattern, PatternError> {
        PatternBudget::default().regex(text)
    }

    #[test]
    fn patterns_that_users_write_are_accepted() {
        let names: Vec<String> = (0..300).map(|it| format!("worker-{it}")).collect();
        for text in [
            r"^/?shop-(web|db)-[0-9]+$",
            r"(?i)^[\w.+-]+@[\w-]+\.[\w.]+$",
            r"(?is)begin[\s\S]*?end",
            r"(?i)^\p{L}+ \p{L}+$",
            r"^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.){1,10}[a-z]{2,63}$",
            r"^\w{8}-\w{4}-\w{4}$",
            r"^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}\.\d{1,9}Z\s+\S+ .{0,500}$",
            r"^(data|stringData)$",
            &names.join("|"),
        ] {
            assert_eq!(compile(text).err(), None, "{text}");
        }
    }

    #[test]
    fn costly_patterns_are_refused_without_being_compiled() {
        for text in [
            format!("(?i){}", r"\p{Any}".repeat(10)),
            format!("(?i:{})", r"[\x00-\x{10FFFF}]".repeat(10)),
            format!("(?i){}a{}", "[^b".repeat(20), "]".repeat(20)),
            format!(r"(?i)[\S{}]", r"&&\S".repeat(20)),
            format!("(?:{}){{0}}", r"\pL".repeat(500)),
            r"\w{500}".to_owned(),
            "((((a{1000}){1000}){4000000000}){4000000000}){4000000000}".to_owned(),
            "a".repeat(200_000),
        ] {
            assert_eq!(check(&text), Err(PatternError::TooComplex), "{text:.60}");
        }
    }

    #[test]
    fn the_patterns_of_a_request_share_the_budget_and_repeats_are_free() {
        let mut budget = PatternBudget::default();
        assert!((0..1000).all(|_| budget.regex(r"^\w+$").is_ok()));
        assert!((0..1000).all(|it| budget.regex(&format!("web-{it}")).is_ok()));
        let error = (0..100).find_map(|it| budget.regex(&format!(r"\w{{5}}{it}")).err());
        assert_eq!(error, Some(PatternError::BudgetExceeded));
    }

    #[test]
    fn a_syntax_error_has_its_position() {
        let message = |text| compile(text).unwrap_err().to_string();
        assert_eq!(message("ä(b"), "unclosed group at character 2");
        assert_eq!(message(r"a\p{Nope}"), "Unicode property not found at character 2");
    }

    #[test]
    fn a_wildcard_of_a_glob_stops_at_a_slash() {
        let glob = PatternBudget::default().glob("shop/*:1.?").unwrap();
        assert!(glob.is_match("shop/web:1.2"));
        assert!(!glob.is_match("shop/a/web:1.2") && !glob.is_match("shop/web:1x2"));
    }
}
