//! Where the files of a Compose project come from. It tells apart two applications that are both named
//! after a directory such as `deploy`.

use serde::{Deserialize, Serialize};

/// A request may have several projects, and a definition has no field for this.
/// It therefore travels as a comment in the body.
const COMMENT: &str = "# smr-origin: ";
const MAX_PLACE_BYTES: usize = 4096;

/// The origin of one project of an apply or a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectOrigin {
    /// The project's name.
    pub project: String,
    /// A path in a repository, an absolute path, or a URL. It is empty if the source does not tell, and
    /// then equals no other place, not even an empty one.
    pub place: String,
    /// Whether the project is named after its directory or archive.
    pub is_name_derived: bool,
    /// Its services whose profiles are inactive. They are in the file, but not in the request.
    pub inactive: Vec<String>,
}

impl ProjectOrigin {
    /// Returns the line that carries it in a request.
    pub fn to_comment(&self) -> String {
        format!("{COMMENT}{}\n", serde_json::json!(self))
    }

    /// Returns those in the comments of a request.
    pub fn from_comments(body: &str) -> Vec<Self> {
        let comments = body.lines().filter_map(|line| line.strip_prefix(COMMENT));
        let all = comments.filter_map(|text| serde_json::from_str::<Self>(text).ok());
        all.map(|mut it| {
            let place = std::mem::take(&mut it.place);
            it.at(&place)
        })
        .collect()
    }

    /// Returns it with this place. The cluster stores places, so an overlong one counts as unknown.
    #[must_use]
    pub fn at(self, place: &str) -> Self {
        let place = if place.len() <= MAX_PLACE_BYTES { place } else { "" };
        Self { place: place.to_owned(), ..self }
    }

    /// Returns whether it is known to be one of these places.
    pub fn is_among(&self, places: &[String]) -> bool {
        !self.place.is_empty() && places.contains(&self.place)
    }
}
