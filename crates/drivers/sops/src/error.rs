//! Decryption and key errors.

/// The reason a file cannot be decrypted. Messages never contain its values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text is neither YAML nor JSON.
    #[error("not valid YAML on line {line}")]
    Syntax {
        /// The one-based line number.
        line: usize,
        /// The parser error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An alias, which SOPS never writes.
    #[error("unsupported YAML alias on line {line}; replace it with its value using `sops edit`")]
    Alias {
        /// The one-based line number.
        line: usize,
    },
    /// A key that is a list, a mapping or binary.
    #[error("a key on line {line} is not a string")]
    Key {
        /// The one-based line number.
        line: usize,
    },
    /// The first document has no `sops` mapping.
    #[error("the first document has no `sops` mapping; encrypt the file as a whole with `sops`")]
    NotEncrypted,
    /// A field of the `sops` mapping is missing or damaged.
    #[error(
        "`sops.{field}` is missing or damaged (the mapping is on line {line}); restore the file, \
         or encrypt it again"
    )]
    Header {
        /// The name of the field.
        field: &'static str,
        /// The one-based line number of the mapping.
        line: usize,
    },
    /// The file is not encrypted for any of the given keys.
    #[error(
        "encrypted for {}, but the available keys are {}; add one of them to `.sops.yaml` and run `sops updatekeys`",
        list(recipients),
        list(ours)
    )]
    NoMatchingKey {
        /// The recipients of the file.
        recipients: Vec<String>,
        /// The public keys of the given identities.
        ours: Vec<String>,
    },
    /// The file can only be decrypted with key services other than `age`.
    #[error(
        "can only be decrypted with {}, but only `age` is supported; add an `age` recipient to `.sops.yaml` and run \
         `sops updatekeys`",
        services.join(", ")
    )]
    OtherServices {
        /// The names of the services.
        services: Vec<&'static str>,
    },
    /// The file needs keys from several key groups.
    #[error("requires keys from several key groups; put all keys into one group in `.sops.yaml`")]
    KeyGroups,
    /// A value failed authentication: it was altered, moved or damaged.
    #[error(
        "the value of `{path}` on line {line} was altered, moved or damaged; restore it, and \
         change it with `sops edit` only"
    )]
    Value {
        /// The path of the value.
        path: String,
        /// The one-based line number.
        line: usize,
    },
    /// A value is in plain text although the file's rule requires encryption.
    #[error("the value of `{path}` on line {line} is not encrypted; set it with `sops edit`")]
    UnencryptedValue {
        /// The path of the value.
        path: String,
        /// The one-based line number.
        line: usize,
    },
    /// A value has an unknown type.
    #[error("the value of `{path}` on line {line} has the type `{kind}`, which is not supported")]
    Type {
        /// The path of the value.
        path: String,
        /// The one-based line number.
        line: usize,
        /// The type.
        kind: String,
    },
    /// A line that is neither a variable nor a comment.
    #[error("line {line} has no `=`; restore it, and change the file with `sops edit` only")]
    Line {
        /// The one-based line number.
        line: usize,
    },
    /// A value is binary where only text is allowed.
    #[error(
        "the value of `{path}` on line {line} is binary; encode it as base64 before encrypting"
    )]
    Binary {
        /// The path of the value.
        path: String,
        /// The one-based line number.
        line: usize,
    },
    /// Values were added, removed, reordered or altered.
    #[error(
        "the file was altered after it was encrypted; restore it, and change it with `sops edit` \
         only"
    )]
    Altered,
}

/// The reason keys cannot be parsed. Messages never quote the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// A line is not a key.
    #[error(
        "line {line} is not an `age` key; expected a single line starting with `AGE-SECRET-KEY-1`"
    )]
    Line {
        /// The one-based line number.
        line: usize,
    },
    /// A key is for a plugin, such as a hardware token, or is of a newer kind.
    #[error("the key on line {line} is not an X25519 key; generate one with `age-keygen`")]
    Kind {
        /// The one-based line number.
        line: usize,
    },
    /// The text contains no keys.
    #[error("no key found; generate one with `age-keygen`")]
    Empty,
}

fn list(recipients: &[String]) -> String {
    recipients.iter().map(|it| format!("`{it}`")).collect::<Vec<_>>().join(", ")
}
