//! The project that simulated users edit and apply: a site with a step, a worker, a database and a cache.

use std::{collections::BTreeMap, fmt::Write as _};

use smr_model::annotations::STEP_OF;

pub(super) const GROUP: &str = "shop";
pub(super) const STEP: &str = "web-pre-1";

/// What a user changes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Edit {
    NewCode,
    FailingStep,
    RenameWorker,
    /// The database gets another name, and this image.
    RenameDatabase(&'static str),
    /// The cache, which exists, takes the volume and gets this image.
    MergeDatabase(&'static str),
}

impl Edit {
    pub(super) const ALL: [Self; 8] = [
        Self::NewCode,
        Self::FailingStep,
        Self::RenameWorker,
        Self::RenameDatabase("store"),
        Self::RenameDatabase("crashing"),
        Self::RenameDatabase("missing"),
        Self::MergeDatabase("crashing"),
        Self::MergeDatabase("missing"),
    ];
}

/// One version of the project's file.
#[derive(Debug, Clone)]
pub(super) struct File {
    /// The tag of the site, its step and the worker.
    tag: String,
    worker: String,
    /// The service with the volume.
    database: String,
    database_image: &'static str,
}

impl File {
    pub(super) fn new() -> Self {
        Self {
            tag: "v0".to_owned(),
            worker: "worker0".to_owned(),
            database: "db0".to_owned(),
            database_image: "store",
        }
    }

    /// `serial` makes its tags and names unique.
    pub(super) fn edited(&self, edits: &[Edit], serial: u64) -> Self {
        let mut file = self.clone();
        for edit in edits {
            match *edit {
                Edit::NewCode => file.tag = format!("v{serial}"),
                Edit::FailingStep => file.tag = format!("bad{serial}"),
                Edit::RenameWorker => file.worker = format!("worker{serial}"),
                Edit::RenameDatabase(image) => {
                    file.database = format!("db{serial}");
                    file.database_image = image;
                }
                Edit::MergeDatabase(image) => {
                    "cache".clone_into(&mut file.database);
                    file.database_image = image;
                }
            }
        }
        file
    }

    pub(super) fn is_good(&self) -> bool {
        !self.tag.starts_with("bad") && self.database_image == "store"
    }

    /// Returns the image of each service and step.
    pub(super) fn images(&self) -> BTreeMap<String, String> {
        let code =
            ["web", STEP, &self.worker].map(|name| (name.to_owned(), format!("code:{}", self.tag)));

        let mut images = BTreeMap::from(code);
        images.insert("cache".to_owned(), "store:1".to_owned());
        images.insert(self.database.clone(), format!("{}:1", self.database_image));
        images
    }

    /// Returns the definitions, as the conversion of a Compose file writes them.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();

        for (name, reference) in self.images() {
            let (image, tag) = reference.split_once(':').unwrap_or_default();
            let annotations =
                if name == STEP { format!("'{STEP_OF}': web") } else { String::new() };
            let more = match name.as_str() {
                STEP => "restart: never",
                "web" => {
                    "replicas: 2, dependencies: [{group: shop, name: web-pre-1, condition: completed}]"
                }
                name if name == self.database => {
                    "volumes: [{type: volume, name: rows, mountPoint: /data}]"
                }
                _ => "replicas: 1",
            };

            let _ = writeln!(
                text,
                "---\nkind: containers\nmeta: {{group: {GROUP}, name: {name}, annotations: {{{annotations}}}}}\n\
                 spec: {{image: {image}, tag: '{tag}', endpoint: dns, placement: {{strategy: spread}}, {more}}}"
            );
        }
        text
    }
}
