//! In-memory decryption of SOPS files, and redaction of the decrypted values from messages.

use std::{cell::RefCell, collections::BTreeSet};

use smr_model::MASK;
use smr_pack::{Error, SourceText};
use smr_sops::{Keys, Zeroizing};

use crate::failure::describe;

/// Minimum length of a value to redact. Shorter ones, such as `1` and `yes`, occur in many
/// messages.
const MIN_REDACTED_LEN: usize = 4;

/// The error for a file with encrypted values that cannot be decrypted.
const STILL_ENCRYPTED: &str = "contains a SOPS-encrypted value without the metadata needed to decrypt it: the value \
    was copied from another file or encrypted twice; encrypt the whole file with `sops`";

/// A decryptor for the files of one directory, which remembers the decrypted values.
pub(crate) struct Decryptor<'k> {
    age_key: &'k str,
    decrypted: RefCell<DecryptedFiles>,
}

#[derive(Default)]
struct DecryptedFiles {
    files: BTreeSet<String>,
    /// The decrypted values, longest first, since one may contain another.
    values: Vec<Zeroizing<String>>,
}

impl<'k> Decryptor<'k> {
    /// Creates a decryptor. `age_key` is empty if there is no key.
    pub(crate) fn new(age_key: &'k str) -> Self {
        Self { age_key, decrypted: RefCell::default() }
    }

    /// Decrypts a SOPS file, or returns any other file unchanged.
    pub(crate) fn decrypt(&self, source: SourceText) -> Result<SourceText, Error> {
        let failed = |why: String| Error::Encrypted { file: source.file.clone(), why };
        // Reject leftover ciphertext, which would otherwise become a container's password.
        let check = |text: &str| {
            let is_left = smr_sops::has_encrypted_value(text);
            if is_left { Err(failed(STILL_ENCRYPTED.to_owned())) } else { Ok(()) }
        };
        if !smr_sops::is_encrypted(&source.text) {
            check(&source.text)?;
            return Ok(source);
        }
        if self.age_key.trim().is_empty() {
            let why = "is encrypted; store the age key in a `certkey` object and reference it in `ageKeyRef`";
            return Err(failed(why.to_owned()));
        }
        let keys = Keys::parse(self.age_key).map_err(|error| failed(describe(&error)))?;
        let (text, values) = smr_sops::decrypt_file(&source.file, &source.text, &keys)
            .map_err(|error| failed(describe(&error)))?;
        check(&text)?;
        self.decrypted.borrow_mut().add(&source.file, &values);
        Ok(SourceText { text: text.to_string(), ..source })
    }

    /// Returns whether the definitions from `file` may contain decrypted data. `definitions` lists
    /// all definition files; any other encrypted file, such as variables, may affect all of them.
    pub(crate) fn may_contain_secrets(&self, file: &str, definitions: &BTreeSet<&str>) -> bool {
        let decrypted = self.decrypted.borrow();
        decrypted.files.contains(file)
            || decrypted.files.iter().any(|file| !definitions.contains(file.as_str()))
    }

    /// Redacts the decrypted values from a message.
    pub(crate) fn redact(&self, text: String) -> String {
        let decrypted = self.decrypted.borrow();
        let hide = |text: String, value: &Zeroizing<String>| text.replace(value.as_str(), MASK);
        decrypted.values.iter().fold(text, hide)
    }
}

impl DecryptedFiles {
    fn add(&mut self, file: &str, values: &[Zeroizing<String>]) {
        self.files.insert(file.to_owned());
        // Redact line by line: a message may quote one line of a multi-line value.
        let lines = values.iter().flat_map(|value| value.lines()).map(str::trim);
        let redactable = lines.filter(|line| line.len() >= MIN_REDACTED_LEN);
        self.values.extend(redactable.map(|line| Zeroizing::new(line.to_owned())));
        self.values.sort_by_key(|value| std::cmp::Reverse(value.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decrypted_values_appear_in_no_message() {
        let values = ["s3cret", "s3cret-and-more", "1", "first line\n  second line\n"];
        let values = values.map(|value| Zeroizing::new(value.to_owned()));
        let decryptor = Decryptor::new("");
        decryptor.decrypted.borrow_mut().add("a.yaml", &values);
        for (text, expected) in [
            ("a.yaml:1: `s3cret-and-more` is no number", "a.yaml:1: `******` is no number"),
            ("`s3cret`, `second line`", "`******`, `******`"),
            ("nothing of it", "nothing of it"),
        ] {
            assert_eq!(decryptor.redact(text.to_owned()), expected);
        }
    }

    #[test]
    fn a_decrypted_variables_file_marks_all_definitions_as_sensitive() {
        let decryptor = Decryptor::new("");
        let all = BTreeSet::from(["a.yaml", "b.yaml"]);
        decryptor.decrypted.borrow_mut().add("a.yaml", &[]);
        assert!(
            decryptor.may_contain_secrets("a.yaml", &all)
                && !decryptor.may_contain_secrets("b.yaml", &all)
        );
        decryptor.decrypted.borrow_mut().add("variables.yaml", &[]);
        assert!(decryptor.may_contain_secrets("b.yaml", &all));
    }
}
