//! Presents the images of all engines as one image store. Start reading at [`Catalog`].

mod base_images;
mod buildkit;
mod catalog;
mod commit;
mod credentials;
mod list;
mod progress;
mod reference;
mod removal;

pub use base_images::BaseImages;
pub use buildkit::BuildkitCalls;
pub use catalog::{Catalog, EngineImage, Image, TaggedImage};
pub use commit::{has_rendered_values, without_ownership};
pub use credentials::{auth_header, registry_auth};
pub use progress::{Progress, error_line};
pub use reference::{check_reference, familiar_name, internal_name, is_tag, join_tag, repository};
pub use removal::{EngineRemoval, ImageUse, Removal};
