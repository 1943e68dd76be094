//! `command` and `entrypoint`: a list of words, or a string split by Compose's rules.
//!
//! These differ from a shell's: `#` does not start a comment, a backslash escapes any character
//! even inside double quotes, and everything from the first unquoted operator on is dropped.

use serde::Serialize;
use smr_model::tree::{Content, Node};

use crate::reader::{Read, Reader};

/// A program or its arguments, as a list of words.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Command(pub Vec<String>);

impl Read for Command {
    const NULL_RESETS: bool = true;

    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        if let Content::List(items) = &node.content {
            return Some(Self(
                items.iter().filter_map(|it| reader.text(it).map(str::to_owned)).collect(),
            ));
        }
        let text = reader.text(node)?;
        let Some((words, operator)) = split(text) else {
            // Compose rejects this input, but projects written for smr may rely on it.
            let words = shell_words::split(text);
            if words.is_err() {
                let hint = "close the quote, or write the command as a list of arguments";
                reader.error(node, "unterminated quote in the command", hint);
            }
            return words.ok().map(Self);
        };
        if let Some(operator) = operator {
            let message =
                format!("the command is not run in a shell, so it is truncated at `{operator}`");
            let hint = "write `sh -c '...'`, or quote the character if it belongs to an argument";
            reader.warning(node, &message, hint);
        }
        if words.iter().any(|word| word == "#") {
            let message = "`#` and the words after it are arguments, not a comment";
            reader.warning(node, message, "move the comment out of the command");
        }
        Some(Self(words))
    }

    fn weight(&self) -> usize {
        self.0.iter().map(|word| size_of::<String>() + word.len()).sum()
    }
}

/// Splits `text` into words and returns them with the shell operator that ended them, if any.
/// Returns `None` for an unterminated quote, escape or substitution, or an unquoted parenthesis.
fn split(text: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The closing characters of the current quote and of the current `$(` or backtick.
    let (mut quote, mut substitution) = (None, None);
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        match (c, quote, substitution) {
            ('\\', None | Some('"'), _) => match chars.next()? {
                '\n' => continue,
                escaped => c = escaped,
            },
            _ if quote == Some(c) => {
                quote = None;
                word.get_or_insert_default();
                continue;
            }
            (_, Some(_), _) => {}
            ('"' | '\'', _, None | Some('`')) => {
                quote = Some(c);
                continue;
            }
            _ if substitution == Some(c) => substitution = None,
            ('`', _, None) => substitution = Some('`'),
            ('(', _, None) if word.as_ref()?.ends_with('$') => substitution = Some(')'),
            ('(' | ')', _, None | Some(')')) => return None,
            (' ' | '\t' | '\r' | '\n', _, None) => {
                words.extend(word.take());
                continue;
            }
            (';' | '&' | '|' | '<' | '>', _, None) => {
                // The `2` of `2>&1` belongs to the redirection.
                let is_descriptor =
                    |it: &str| c == '>' && it.starts_with(|c: char| c.is_ascii_digit());
                words.extend(word.filter(|it| !is_descriptor(it)));
                return Some((words, Some(c)));
            }
            _ => {}
        }
        word.get_or_insert_default().push(c);
    }
    words.extend(word);
    (quote.is_none() && substitution.is_none()).then_some((words, None))
}
