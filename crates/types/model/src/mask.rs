//! The confidential values of a replica, and their removal from text that viewers can read.
//!
//! An engine or a check may quote any input of a container, so their text loses all values
//! ([`Mask::foreign`]). The product's own messages name only objects and paths. They lose only paths
//! and long secrets ([`Mask::own`]), or a variable such as `DB_HOST=db` would garble them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    ops::{Deref, Range},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{MASK, is_same_path};

/// A shorter variable or argument is masked only in `NAME=value`. Most are flags and numbers.
const MIN_INPUT: usize = 4;
/// Any part of a secret of this length is masked, and so is a value of this length inside a word.
const FRAGMENT: usize = 8;
/// A secret of this length is not in one of the product's own messages by coincidence.
const DISTINCT: usize = 12;
/// The maximum number of values kept from earlier renderings.
const MAX_INHERITED: usize = 256;
/// The maximum number of fields named after a masked text.
const MAX_FIELDS: usize = 3;

#[derive(Clone, PartialEq, Eq)]
struct Value {
    field: String,
    text: Arc<str>,
    is_secret: bool,
}

/// The confidential values that rendering has touched. It does not implement `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mask {
    values: Vec<Value>,
    /// Names that viewers see anyway. A value that is only a part of one stays readable there.
    public: BTreeSet<String>,
    /// Host paths that were rendered from confidential values, and what stands for each.
    aliases: BTreeMap<String, String>,
}

/// A message that may be stored and shown to viewers. It is a literal, or has passed [`Mask::message`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MaskedText(String);

impl MaskedText {
    /// Returns whether there is no message.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns its first `length` characters.
    #[must_use]
    pub fn truncated(&self, length: usize) -> Self {
        Self(self.0.chars().take(length).collect())
    }
}

impl From<&'static str> for MaskedText {
    fn from(literal: &'static str) -> Self {
        Self(literal.to_owned())
    }
}

impl Deref for MaskedText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for MaskedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Mask {
    /// Adds the value of a secret, or one that was computed from it.
    pub fn add_secret(&mut self, field: &str, text: &str) {
        self.add(field, text.trim(), true);
    }

    /// Adds a variable, an argument or an option.
    pub fn add_input(&mut self, field: &str, text: &str) {
        self.add(field, text.trim(), false);
    }

    fn add(&mut self, field: &str, text: &str, is_secret: bool) {
        if text.len() >= if is_secret { 1 } else { MIN_INPUT } {
            self.values.push(Value { field: field.to_owned(), text: text.into(), is_secret });
        }
    }

    /// Adds the value of `NAME=VALUE`.
    pub fn add_variable(&mut self, field: &str, variable: &str) {
        let Some((_, value)) = variable.split_once('=') else {
            return self.add_input(field, variable);
        };
        self.add_input(field, if (1..MIN_INPUT).contains(&value.len()) { variable } else { value });
    }

    /// Adds a name that viewers see anyway.
    pub fn add_public(&mut self, name: String) {
        self.public.extend((!name.is_empty()).then_some(name));
    }

    /// Adds a host path that `template` has made from a confidential value.
    pub fn add_path(&mut self, path: &str, template: &str) {
        let literal = template.split("((").next().unwrap_or_default();
        self.aliases.insert(path.to_owned(), format!("{literal}{MASK}"));
    }

    /// Makes the aliases of different paths differ. `digest` must be keyed, or it would confirm a guess.
    pub fn distinguish_paths(&mut self, digest: impl Fn(&str) -> String) {
        for (path, alias) in &mut self.aliases {
            let digest = digest(path.trim_end_matches('/'));
            alias.push_str(&digest[digest.len().saturating_sub(DISTINCT)..]);
        }
    }

    /// Returns the confidential host paths, each with what stands for it in statuses and records.
    pub fn aliases(&self) -> &BTreeMap<String, String> {
        &self.aliases
    }

    /// Keeps the values of an earlier rendering, which a running container may still print.
    pub fn inherit(&mut self, earlier: &Self) {
        let known: BTreeSet<Arc<str>> = self.values.iter().map(|it| Arc::clone(&it.text)).collect();
        let former = earlier.values.iter().filter(|it| !known.contains(&it.text));
        self.values.extend(former.take(MAX_INHERITED).cloned());
    }

    /// Adds all that another mask hides.
    pub fn merge(&mut self, other: &Self) {
        let known: BTreeSet<_> =
            self.values.iter().map(|value| (Arc::clone(&value.text), value.is_secret)).collect();
        let is_new = |value: &&Value| !known.contains(&(Arc::clone(&value.text), value.is_secret));
        self.values.extend(other.values.iter().filter(is_new).cloned());
        self.public.extend(other.public.clone());
        self.aliases.extend(other.aliases.clone());
    }

    /// Like [`own`](Self::own), for a message that is stored.
    pub fn message(&self, text: &str) -> MaskedText {
        MaskedText(self.own(text))
    }

    /// Masks a message that the product wrote.
    pub fn own(&self, text: &str) -> String {
        let secrets = self.values.iter().filter(|it| it.is_secret && it.text.len() >= DISTINCT);
        secrets.fold(self.with_aliases(text), |text, it| text.replace(&*it.text, MASK))
    }

    /// Masks text from an engine or a check, and names the fields whose values were in it.
    pub fn foreign(&self, text: &str) -> String {
        let (text, fields) = self.hide(text);
        text + &fields
    }

    /// Returns the two parts of [`foreign`](Self::foreign), for a caller that shortens the first.
    pub fn hide(&self, text: &str) -> (String, String) {
        let text = self.with_aliases(text);
        let names = self.public.iter().chain(self.aliases.values());
        let public: Vec<Range<usize>> = names
            .flat_map(|name| text.match_indices(name.as_str()).map(|(at, it)| at..at + it.len()))
            .collect();
        let (mut hidden, mut fields) = (vec![false; text.len()], Vec::new());
        let search = Search::new(&text);
        for value in &self.values {
            for found in search.find(value) {
                if public.iter().any(|it| it.start <= found.start && found.end <= it.end) {
                    continue;
                }
                hidden[found].fill(true);
                if fields.len() < MAX_FIELDS && !fields.contains(&value.field.as_str()) {
                    fields.push(value.field.as_str());
                }
            }
        }
        let mut shown = String::with_capacity(text.len());
        for (at, character) in text.char_indices() {
            if !hidden[at] {
                shown.push(character);
            } else if !shown.ends_with(MASK) {
                shown.push_str(MASK);
            }
        }
        let note = (!fields.is_empty()).then(|| format!(" (masked: {})", fields.join(", ")));
        (shown, note.unwrap_or_default())
    }

    fn with_aliases(&self, text: &str) -> String {
        // In reverse order, a path comes before the paths that it begins with.
        self.aliases.iter().rev().fold(text.to_owned(), |text, (path, alias)| {
            let path = path.trim_end_matches('/');
            if path.is_empty() { text } else { text.replace(path, alias) }
        })
    }
}

/// Returns what stands for a host path among [`Mask::aliases`].
pub fn alias_of<'a>(aliases: &'a BTreeMap<String, String>, path: &str) -> Option<&'a str> {
    aliases.iter().find(|(it, _)| is_same_path(it, path)).map(|(_, alias)| alias.as_str())
}

/// A text that is searched for values, both as it is and without its quoting.
struct Search<'a> {
    text: &'a str,
    letters: String,
    /// The position in `text` of each of the letters.
    positions: Vec<usize>,
    /// The starts in `letters` of each fragment.
    fragments: HashMap<Vec<u8>, Vec<usize>>,
}

impl<'a> Search<'a> {
    fn new(text: &'a str) -> Self {
        let (positions, letters): (Vec<usize>, String) = letters_of(text).unzip();
        let mut fragments: HashMap<_, Vec<usize>> = HashMap::new();
        for (at, fragment) in letters.as_bytes().windows(FRAGMENT).enumerate() {
            fragments.entry(fragment.to_vec()).or_default().push(at);
        }
        Self { text, letters, positions, fragments }
    }

    fn find(&self, value: &Value) -> Vec<Range<usize>> {
        let span = |at: usize, count: usize| self.positions[at]..self.positions[at + count - 1] + 1;
        let bytes = self.text.as_bytes();
        let is_word = |it: &Range<usize>| {
            let around = bytes[..it.start].last().into_iter().chain(bytes.get(it.end));
            !around.into_iter().any(u8::is_ascii_alphanumeric)
        };
        let mut found = Vec::new();
        for part in parts(value) {
            let exact = self.text.match_indices(part).map(|(at, it)| at..at + it.len());
            found.extend(exact.filter(|it| it.len() >= FRAGMENT || is_word(it)));
            let letters: String = letters_of(part).map(|it| it.1).collect();
            if letters.len() >= MIN_INPUT {
                let quoted =
                    self.letters.match_indices(&letters).map(|(at, it)| span(at, it.len()));
                // Quoting adds no dots, so `1000` is not in the address `10.0.0.1`.
                let has_new_dots =
                    |it: &Range<usize>| !part.contains('.') && bytes[it.clone()].contains(&b'.');
                found
                    .extend(quoted.filter(|it| {
                        letters.len() >= FRAGMENT || is_word(it) && !has_new_dots(it)
                    }));
            }
            // Output may be cut off in the middle of a value.
            let start = letters.as_bytes().get(..FRAGMENT).and_then(|it| self.fragments.get(it));
            let cut =
                start.into_iter().flatten().find(|at| letters.starts_with(&self.letters[**at..]));
            found.extend(cut.map(|at| span(*at, self.letters.len() - at)));
        }
        if value.is_secret {
            let letters: String = letters_of(&value.text).map(|it| it.1).collect();
            let shared =
                letters.as_bytes().windows(FRAGMENT).filter(|it| self.fragments.contains_key(*it));
            let shared: BTreeSet<&[u8]> = shared.collect();
            found.extend(
                shared.iter().flat_map(|it| &self.fragments[*it]).map(|at| span(*at, FRAGMENT)),
            );
        }
        found
    }
}

/// Returns a value, its lines, and those of its words that may be a password by themselves. A plain
/// word of a variable or a script counts only after `=` or `:`.
fn parts(value: &Value) -> BTreeSet<&str> {
    const SEPARATORS: &[char] =
        &[' ', '\t', '\n', '\r', '"', '\'', '=', ':', '@', ',', ';', '&', '/', '?', '(', ')'];
    let mut parts: BTreeSet<&str> = value.text.lines().map(str::trim).collect();
    let mut is_assigned = false;
    for piece in value.text.split_inclusive(SEPARATORS) {
        let word = piece.trim_end_matches(SEPARATORS);
        if value.is_secret || is_assigned || !word.bytes().all(|it| it.is_ascii_alphabetic()) {
            parts.insert(word);
            // As in `mysql -pPASSWORD`.
            parts.extend(word.strip_prefix("-p"));
        }
        is_assigned = piece.ends_with(['=', ':']);
    }
    parts.retain(|it| it.len() >= MIN_INPUT);
    parts.insert(&value.text);
    parts
}

/// Returns the ASCII letters and digits of a text, in lower case and with their positions. They are
/// the same however the text was quoted, because escapes such as `\n`, `\x00` and `%40` are skipped.
fn letters_of(text: &str) -> impl Iterator<Item = (usize, char)> {
    let (bytes, mut resume) = (text.as_bytes(), 0);
    bytes.iter().enumerate().filter_map(move |(at, byte)| {
        let escape = match &bytes[at..] {
            [b'\\', b'u', ..] => 6,
            [b'\\', b'x', ..] => 4,
            [b'\\', b'n' | b'r' | b't', ..] => 2,
            [b'%', one, two, ..] if one.is_ascii_hexdigit() && two.is_ascii_hexdigit() => 3,
            _ => 0,
        };
        resume = resume.max(at + escape);
        let is_letter = at >= resume && byte.is_ascii_alphanumeric();
        is_letter.then(|| (at, char::from(byte.to_ascii_lowercase())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_masked_however_it_is_printed() {
        for (is_secret, value, text, shown) in [
            (true, "123", "pin 123 of 1234", "pin ****** of 1234"),
            (true, "pg://app:hunter@db", "bad password hunter", "bad password ******"),
            (true, "first line\nKEY0123456789", "at KEY0123456789!", "at ******!"),
            (true, "abcdefghijklmnop", "got defghijkl.", "got ******."),
            (
                false,
                "a\"b\nc&d<e",
                r#"exec: "a\\\"b\\nc\u0026d\x3ce": no"#,
                r#"exec: "******": no"#,
            ),
            (false, "p@ss word", "GET /?p=p%40ss%20word", "GET /?p=******"),
            (false, "correcthorsebattery", "output: correcthorse...", "output: ******..."),
            (false, "echo denied; mysql -ps3cret", "denied: s3cret", "denied: ******"),
            (false, "serve", "the server is down", "the server is down"),
            (false, "1000", "1000: Dst: 10.10.0.0/16", "******: Dst: 10.10.0.0/16"),
            (false, "shop", "shop-db-1 refuses shop", "shop-db-1 refuses ******"),
            (false, "пароль", "é пароль é", "é ****** é"),
        ] {
            let mut mask = Mask::default();
            mask.add("field", value, is_secret);
            mask.add_public("shop-db-1".to_owned());
            assert_eq!(mask.hide(text).0, shown);
        }
    }

    #[test]
    fn a_former_value_stays_masked_and_its_field_is_named() {
        let (mut earlier, mut mask) = (Mask::default(), Mask::default());
        earlier.add_variable("spec.envs[0]", "DB=postgres");
        mask.inherit(&earlier);
        assert_eq!(mask.foreign("no postgres"), "no ****** (masked: spec.envs[0])");
        assert_eq!(mask.own("waiting for postgres"), "waiting for postgres");
    }
}
