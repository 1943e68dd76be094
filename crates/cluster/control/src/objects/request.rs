//! Decodes an apply from the control API's body and query.

use smr_model::{
    Definition, DirectoryMount, Kind, ObjectKey, ProjectOrigin, ProjectPart, VariableUse,
};
use smr_planning::{ApplyRequest, ComposeInput, Home, OrphanPolicy, Precondition};
use smr_wire::ApplyQuery;

use crate::{Error, images::builds, objects::documents::Documents};

/// Splits a parameter that is a list separated by commas.
pub(crate) fn split_list(list: &str) -> impl Iterator<Item = String> {
    list.split(',').filter(|item| !item.is_empty()).map(str::to_owned)
}

/// Decodes the request of the control API: YAML or JSON documents, and the query.
///
/// # Errors
/// All errors of the documents, or an invalid parameter.
pub fn decode_apply(body: &str, source: &str, query: &ApplyQuery) -> Result<ApplyRequest, Error> {
    let Documents { definitions, warnings } = Documents::read(body, source)?;

    let mut request = with_query(ApplyRequest::parsed(definitions, warnings), query)?;
    request.compose.directories = DirectoryMount::from_comments(body);
    request.compose.origins = ProjectOrigin::from_comments(body);
    request.compose.variables = VariableUse::from_comments(body);
    Ok(request)
}

/// Sets what the query of the control API says.
///
/// # Errors
/// An invalid parameter.
pub fn with_query(mut request: ApplyRequest, query: &ApplyQuery) -> Result<ApplyRequest, Error> {
    let is_commit =
        query.commit.len() <= 64 && query.commit.bytes().all(|it| it.is_ascii_hexdigit());
    if !is_commit {
        let allowed = "the hexadecimal id of a Git commit".to_owned();
        return Err(Error::Parameter { name: "commit", value: query.commit.clone(), allowed });
    }
    if !query.backup.is_empty() && !ProjectPart::is_name(&query.backup) {
        let allowed = "a name that `smrctl volume snapshots` shows".to_owned();
        return Err(Error::Parameter { name: "backup", value: query.backup.clone(), allowed });
    }

    if !query.if_unchanged.is_empty() {
        request.preconditions.push(read_revision(&query.if_unchanged, &request.definitions)?);
    }

    let services = split_list(&query.compose_services).filter_map(|service| {
        let (group, name) = service.split_once('/')?;
        Some(ObjectKey::new(Kind::Containers, group, name))
    });
    let compose = ComposeInput {
        projects: split_list(&query.projects).collect(),
        is_whole_project: query.project,
        is_further_file: query.further_file,
        services: services.collect(),
        inactive: split_list(&query.inactive).collect(),
        builds: builds::parse(&query.builds)?,
        ..ComposeInput::default()
    };

    Ok(ApplyRequest {
        compose,
        orphans: if query.remove_orphans { OrphanPolicy::Remove } else { OrphanPolicy::Report },
        home: Home::Applied { here: query.here, mounts_here: query.mounts_here },
        commit: query.commit.clone(),
        confirmed: query.confirmed.clone(),
        backup: query.backup.clone(),
        dry_run: query.dry_run,
        // A preview also precedes the build of an image that no registry has.
        ignores_pull_failures: query.ignore_pull_failures || query.dry_run,
        is_from_files: true,
        ..request
    })
}

/// Decodes `if_unchanged`. It must name one of the definitions, because it would protect no other object.
fn read_revision(text: &str, definitions: &[Definition]) -> Result<Precondition, Error> {
    let precondition = text.rsplit_once('@').and_then(|(object, revision)| {
        let is_named = |it: &ObjectKey| format!("{}/{}/{}", it.kind, it.group, it.name) == object;
        let key = definitions.iter().map(Definition::key).find(is_named)?;
        Some(Precondition::Revision(key, revision.parse().ok()?))
    });

    precondition.ok_or_else(|| Error::Parameter {
        name: "if_unchanged",
        value: text.to_owned(),
        allowed:
            "`KIND/GROUP/NAME@REVISION` of one of the definitions; an edit cannot rename its object"
                .to_owned(),
    })
}
