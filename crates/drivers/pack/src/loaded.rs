//! The result of reading definitions, and the hook that decrypts their files.

use crate::{Error, SourceText};

/// A function that decrypts a text if it is encrypted.
pub type Decrypt<'d> = dyn Fn(SourceText) -> Result<SourceText, Error> + 'd;

/// The result of reading definitions.
#[derive(Debug, Default)]
pub struct LoadedSources {
    /// The texts, in byte order of their file names.
    pub sources: Vec<SourceText>,
    /// Warnings about likely errors.
    pub warnings: Vec<String>,
    /// By their index, the warnings that concern no exposure and no loss, each without its position.
    pub harmless: std::collections::BTreeMap<usize, String>,
    /// Informational notes.
    pub notes: Vec<String>,
    /// Kind and name of the object in each text, if the texts were converted from a Compose file.
    pub objects: Vec<(String, String)>,
    /// Names of `containers` objects of the Compose project whose profile is not active.
    pub inactive: Vec<String>,
    /// Whether the Compose project is named after its directory.
    pub is_name_derived: bool,
    /// The name of a Compose project whose reading has [stopped](crate::ComposeOptions::stops_at_name).
    pub unread_project: Option<String>,
}
