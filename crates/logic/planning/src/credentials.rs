//! The passwords and certificates of routes.

use smr_model::{Definition, Kind, ObjectKey, Spec};

/// Returns the `httpauth` and `certkey` objects that the routes of a definition refer to.
pub(crate) fn route_credentials(definition: &Definition) -> Vec<ObjectKey> {
    let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
    let all = spec
        .routes
        .iter()
        .flat_map(|it| [(Kind::Httpauth, &it.auth), (Kind::Certkey, &it.certificate)]);
    all.filter_map(|(kind, it)| it.as_ref().map(|it| ObjectKey::new(kind, &it.group, &it.name)))
        .collect()
}
