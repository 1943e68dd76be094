//! A shallow parse of a Compose file, without variables or other files. Sufficient to distinguish
//! an override file from a project.

use std::collections::BTreeMap;

use smr_model::{
    SourceName,
    tree::{self, Content, Entry, Node},
};

/// The name and the services of one file.
#[derive(Debug, Default)]
pub struct Outline {
    /// The `name` field, without interpolation.
    pub name: Option<String>,
    /// For each service, whether the file specifies its image.
    pub services: BTreeMap<String, bool>,
}

impl Outline {
    /// Parses a file, ignoring errors; [`load`](crate::load) reports them.
    pub fn parse(text: &str) -> Self {
        let mut outline = Self::default();
        let (documents, _) = tree::read(text, &SourceName::new(""));
        for entry in documents.iter().flat_map(entries) {
            match (entry.key.as_str(), &entry.value.content) {
                ("name", Content::Scalar { text, .. }) => outline.name = Some(text.clone()),
                ("services", Content::Map(services)) => {
                    for service in services.iter().filter(|it| !it.key.starts_with("x-")) {
                        let mut fields = entries(&service.value).iter();
                        *outline.services.entry(service.key.clone()).or_default() |= fields
                            .any(|it| matches!(it.key.as_str(), "image" | "build" | "extends"));
                    }
                }
                _ => {}
            }
        }
        outline
    }
}

fn entries(node: &Node) -> &[Entry] {
    match &node.content {
        Content::Map(entries) => entries,
        _ => &[],
    }
}
