//! What a Compose file says at first sight, without variables or other files: enough to tell an override from a project.

use std::collections::BTreeMap;

use smr_model::{
    SourceName,
    tree::{self, Content, Entry, Node},
};

/// The name and the services of one file.
#[derive(Debug, Default)]
pub struct Outline {
    /// `name`, as it is written.
    pub name: Option<String>,
    /// Each service, and whether the file says which image it runs.
    pub services: BTreeMap<String, bool>,
}

impl Outline {
    /// Errors in the text are passed over; [`load`](crate::load) reports them.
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
