//! The images of all engines as one image store. Start reading at [`Catalog`].

mod catalog;
mod credentials;
mod reference;

pub use catalog::{Catalog, EngineImage, Image, TaggedImage};
pub use credentials::{auth_header, registry_auth};
pub use reference::{check_reference, familiar_name, internal_name, is_tag, join_tag, repository};
