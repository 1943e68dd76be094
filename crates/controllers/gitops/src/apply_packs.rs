//! Applying packs on a client's behalf. The node verifies and renders them, so it need not trust
//! the client to do so.

use std::sync::Arc;

use smr_control::{Actor, ApplyRequest, read_definitions};
use smr_git::Tree;
use smr_model::{Definition, DirectoryMount, ProjectOrigin, VariableUse};
use smr_registry::Bundle;
use smr_wire::{ApiError, ApplyQuery, ApplyResponse, Code, PackApply};

use crate::{
    Gitops,
    definitions::{Inputs, SourcedDefinition, duplicate_errors, read_all},
    failure::Failure,
    pack_source::tree,
};

/// The source name of documents that come without one.
const DEFAULT_SOURCE_NAME: &str = "<request>";

impl Gitops {
    /// Atomically applies packs, exactly as pulled from their registries, together with other
    /// documents.
    ///
    /// # Errors
    /// Fails if a pack violates the cluster's signature policy or a definition is invalid.
    pub async fn apply_packs(
        &self,
        request: PackApply,
        query: &ApplyQuery,
        actor: &Actor,
    ) -> Result<ApplyResponse, ApiError> {
        let control = self.control();
        let policy = self.signature_policy().await.map_err(Failure::into_api_error)?;
        let source = query.source.as_deref().unwrap_or(DEFAULT_SOURCE_NAME);
        let (definitions, mut warnings) = read_definitions(&request.documents, source)?;
        let of_source = |definition: Definition| SourcedDefinition {
            definition: definition.into(),
            file: source.to_owned(),
            is_secret: false,
            is_from_compose: false,
            project: String::new(),
        };
        let mut wanted: Vec<SourcedDefinition> = definitions.into_iter().map(of_source).collect();
        let mut directories = DirectoryMount::from_comments(&request.documents);
        let mut variables = VariableUse::from_comments(&request.documents);
        let mut origins = ProjectOrigin::from_comments(&request.documents);
        for pack in request.packs {
            let bundle: Bundle = serde_json::from_value(pack).map_err(|error| {
                ApiError::new(Code::BadRequest, format!("invalid pack: {error}"))
            })?;
            policy.check(&bundle).map_err(Failure::into_api_error)?;
            let inputs = Inputs {
                set: request.set.clone(),
                control: Some(control.clone()),
                ..Inputs::default()
            };
            let work = move |inputs: &Inputs| {
                // Prefix file names in messages with the pack reference.
                let tree = Tree { directory: bundle.reference.clone(), ..tree(&bundle, "")? };
                read_all(&tree, inputs)
            };
            let read =
                self.read_definitions(inputs, work).await.map_err(Failure::into_api_error)?;
            self.push_large_files(&read.large_images).await.map_err(Failure::into_api_error)?;
            wanted.extend(read.wanted);
            directories.extend(read.directories);
            origins.extend(read.origin);
            variables.extend(read.variables.used);
            warnings.extend(read.warnings);
        }
        let errors = duplicate_errors(&wanted);
        if !errors.is_empty() {
            return Err(Failure::invalid(&errors).into_api_error());
        }
        if wanted.is_empty() {
            return Err(ApiError::new(Code::BadRequest, "there are no definitions in the pack"));
        }

        let mut request =
            smr_control::with_query(ApplyRequest::parsed(Vec::new(), warnings), query)?;
        request.compose.directories = directories;
        request.compose.origins = origins;
        request.compose.variables = variables;
        for sourced in wanted {
            let compose = &mut request.compose;
            if sourced.is_from_compose {
                compose.services.insert(sourced.definition.key());
            }
            if !sourced.project.is_empty() && !compose.projects.contains(&sourced.project) {
                compose.projects.push(sourced.project);
            }
            request.definitions.push(Arc::unwrap_or_clone(sourced.definition));
        }
        Ok(control.objects().apply_request(request, actor).await?)
    }
}
