//! The object template language: Go `text/template` with the product's functions.
//!
//! Two renderers share the language. Objects are rendered on the node with `((` `))`, flat
//! variables and [`Lookup`]. Packs are rendered by the client with `{{` `}}`, nested
//! case-insensitive variables and no lookup. Text without the delimiter is returned unchanged
//! without being parsed.
//!
//! Deliberate differences from Go:
//!
//! * **`$((` is shell arithmetic**: on the object side `$((` and everything up to its balanced
//!   `))` is literal text (without a balanced end only the three characters are). Write a dollar
//!   before a value as `(( "$" ))(( .value ))`, and any other literal delimiter as `(( "((" ))`.
//! * **Nested parentheses may touch the closing delimiter**: `((upper (lower .x)))` works.
//! * **Unknown functions, undeclared variables and missing `end`s are found by [`check`]**, before
//!   anything is executed.
//! * **Whole numbers of `fromJson` are integers**, so `1000000` is not printed as `1e+06`.
//! * **Every template has a budget** of output, memory and work, see [`MAX_OUTPUT`].
//! * **Strings are UTF-8 text**: `base64decode` of anything else is an error, and `\w`, `\d` and
//!   `\b` of regular expressions are Unicode-aware.
//! * **A function that panics, and every budget that is exceeded, is an error** with the position
//!   of the expression.
//!
//! String variables of a pack are quoted where needed, so that YAML reads back the same string.
//! Numbers and booleans keep their original spelling.
//!
//! The crate reads no clock: the time comes from the [`Context`]. It reads no files, except that
//! `dateInZone` with a zone name reads the host's time zone database.
//!
//! ```
//! use std::collections::BTreeMap;
//! use smr_template::{Context, Delimiters, render};
//!
//! let variables = BTreeMap::from([("name".to_owned(), "web-1".to_owned())]);
//! let now = jiff::Timestamp::UNIX_EPOCH;
//! let context = Context { variables: (&variables).into(), lookup: None, now };
//! let rendered = render("host=(( .name | upper )) $((1+1))", Delimiters::Object, &context)?;
//! assert_eq!(rendered.text, "host=WEB-1 $((1+1))");
//! # Ok::<(), smr_template::Error>(())
//! ```

mod engine;
mod error;
mod functions;
mod pack;
mod reference;
mod scan;
mod tree;
mod value;

use std::collections::{BTreeMap, BTreeSet};

pub use engine::{MAX_LOOKUPS, MAX_OUTPUT};
pub use error::{Error, ErrorKind, LookupError};
pub use reference::{DEFAULT_PREFIX, ObjectKind, Reference};

/// The pair of delimiters around an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delimiters {
    /// `((` and `))`: objects, rendered on the node.
    Object,
    /// `{{` and `}}`: packs, rendered by the client.
    Pack,
}

/// The root value (`.`) of a template.
#[derive(Clone, Copy)]
pub enum Variables<'a> {
    /// Runtime variables of a container.
    Flat(&'a BTreeMap<String, String>),
    /// Variables of a pack.
    Pack(&'a smr_model::Variables),
}

impl<'a> From<&'a BTreeMap<String, String>> for Variables<'a> {
    fn from(variables: &'a BTreeMap<String, String>) -> Self {
        Self::Flat(variables)
    }
}

impl<'a> From<&'a smr_model::Variables> for Variables<'a> {
    fn from(variables: &'a smr_model::Variables) -> Self {
        Self::Pack(variables)
    }
}

/// The inputs available to expressions.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The root value.
    pub variables: Variables<'a>,
    /// The resolver for `lookup`. Without it, `lookup` is an unknown function.
    pub lookup: Option<&'a dyn Lookup>,
    /// The value of `now`.
    pub now: jiff::Timestamp,
}

/// A resolver for calls such as `lookup "secret/mysql/password:password"`.
pub trait Lookup {
    /// Returns the value of `reference`, which is always a [`Reference::Object`]. Runtime
    /// references are resolved from [`Context::variables`].
    ///
    /// May be called for literal references in branches that are not taken; an error is reported
    /// only when the template needs the value. A configuration value that [is a
    /// template](is_template) is rendered by the implementation, which also limits the nesting
    /// ([`LookupError::TooDeep`], [`LookupError::Inner`]).
    fn lookup(&self, reference: &Reference) -> Result<String, LookupError>;
}

/// The result of [`render`].
#[derive(Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The text with every expression replaced by its value.
    pub text: String,
    /// The object values that the text depends on. The replica tracks their changes.
    pub lookups: BTreeSet<Reference>,
    /// For packs, the template line of each output line. Empty if the lines are the same.
    pub lines: Vec<u32>,
    /// The work spent, in bytes read and built plus steps. The limit applies per template, so a
    /// caller that renders many should add these up.
    pub work: u64,
}

/// Omits the text, which may contain decoded secrets.
impl std::fmt::Debug for Rendered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rendered").field("lookups", &self.lookups).finish_non_exhaustive()
    }
}

/// The result of [`check`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checked {
    /// Objects named by literal `lookup` calls, whether or not their branch is taken.
    pub lookups: BTreeSet<Reference>,
    /// The variables that the text uses: the first element of every `.name` outside `range`, `with`
    /// and `define`. Useful for ordering values that depend on one another.
    pub variables: BTreeSet<String>,
    /// The full paths of those variables: `["web", "tag"]` for `.web.tag`, and empty for `.`
    /// itself.
    pub paths: BTreeSet<Vec<String>>,
}

/// Renders `text`.
///
/// # Errors
///
/// The first problem in execution order; see [`ErrorKind`].
pub fn render(
    text: &str,
    delimiters: Delimiters,
    context: &Context<'_>,
) -> Result<Rendered, Error> {
    match scan::scan(text, delimiters)? {
        None => {
            let (text, lookups, lines) = (text.to_owned(), BTreeSet::new(), Vec::new());
            Ok(Rendered { work: text.len() as u64, text, lookups, lines })
        }
        Some(scanned) => engine::render(text, &scanned, context),
    }
}

/// Validates `text` without executing it: syntax, function names, literal lookups.
///
/// # Errors
///
/// The first problem in text order; see [`ErrorKind`].
pub fn check(text: &str, delimiters: Delimiters, lookup_allowed: bool) -> Result<Checked, Error> {
    match scan::scan(text, delimiters)? {
        None => Ok(Checked::default()),
        Some(scanned) => Ok(engine::parse(text, &scanned, lookup_allowed)?.checked),
    }
}

/// Returns whether [`render`] would parse `text`, that is, whether it has an opening delimiter that
/// is not shell arithmetic.
pub fn is_template(text: &str, delimiters: Delimiters) -> bool {
    !matches!(scan::scan(text, delimiters), Ok(None))
}
