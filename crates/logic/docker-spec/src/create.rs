//! Converts the request of `docker create` to a `containers` definition.
//!
//! [`ContainerRequest::parse`] converts the fields that need no knowledge of the cluster, and lists
//! the image, networks, volumes and containers that the request refers to. The caller looks these
//! up, passes the results back, and finally calls [`ContainerRequest::to_definition`].
//!
//! No field is dropped silently: each one takes effect, is rejected, or causes a warning.

pub(crate) mod endpoint;
mod fields;
mod mounts;
mod names;
mod network;
mod options;
mod placement;
mod process;
mod resources;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;
use smr_model::{
    DEFAULT_PREFIX, Definition, Meta, MountedPath, ObjectKey, Severity, Spec, annotations,
    spec::{ContainersSpec, Placement},
};

use self::fields::Fields;
pub use self::{
    endpoint::{Endpoint, remove_link},
    mounts::RequestedVolume,
    names::{check_name, generated_name, replaced_id},
    network::RequestedNetwork,
};
use crate::{InvalidRequest, identity::container_key, stored_request};

type Result<T = ()> = std::result::Result<T, InvalidRequest>;

fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(InvalidRequest(message.into()))
}

/// A partly converted `docker create` request.
#[derive(Debug, Clone, Default)]
pub struct ContainerRequest {
    /// The image reference as the client sent it.
    pub image: String,
    /// The networks to pass to [`join`](Self::join), the primary one first.
    pub networks: Vec<RequestedNetwork>,
    /// The volumes that must exist, to pass to [`mount`](Self::mount).
    pub volumes: Vec<RequestedVolume>,
    /// The containers to pass to [`resolve`](Self::resolve).
    pub references: Vec<Reference>,
    /// The images to pass to [`prefer_image`](Self::prefer_image).
    pub image_affinities: Vec<Reference>,
    /// Warnings about settings that were accepted but have no effect.
    pub warnings: Vec<String>,
    /// The specification so far, without its placement.
    pub spec: ContainersSpec,
    placement: Placement,
    /// For each link that sets variables: its alias, their prefix, and the variables.
    link_variables: Vec<(String, String, Vec<String>)>,
    /// The request body as JSON, to be stored in an annotation.
    text: String,
    /// Whether a hard placement rule or a dependency on another container determines the node.
    has_required_node: bool,
    /// Whether the user wrote a soft placement rule.
    has_preferred_node: bool,
    /// Whether this is a one-off command whose output the client waits for, as in
    /// `docker run --rm`.
    is_one_off: bool,
    /// Whether the health check has only timings, and takes its command from the image.
    inherits_health_command: bool,
}

/// A reference in a request to another container or to an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The name or id of the container or image.
    pub target: String,
    purpose: Purpose,
}

/// Why a request refers to another container.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Purpose {
    /// To share its network namespace.
    Network,
    /// To share its PID namespace.
    Pid,
    /// To share its IPC namespace.
    Ipc,
    /// To reach it under an alias (`--link`).
    Link { alias: String },
    /// To inherit its mounts (`--volumes-from`).
    Volumes { read_only: bool },
    /// To run on the same node, or with `anti` on a different node.
    Affinity { anti: bool, soft: bool },
}

/// The container that a [`Reference`] resolves to.
#[derive(Debug, Clone)]
pub struct Neighbor<'a> {
    /// Its name on its engine.
    pub name: &'a str,
    /// The key of its object, if the container is that object's only replica.
    pub object: Option<ObjectKey>,
    /// Its node; 0 if it has none.
    pub node: u64,
    /// Its mounts.
    pub mounts: &'a [MountedPath],
}

impl ContainerRequest {
    /// Converts the body of a request. `platform` is the query parameter, and may be empty.
    pub fn parse(body: &Value, platform: &str) -> Result<Self> {
        if body.is_null() {
            return invalid("config cannot be empty in order to create a container");
        }
        // What is stored must be what is read, also of two keys that differ only in case.
        let body = &stored_request::canonical(body);
        let mut config = Fields::new("", body)?;
        let mut host = config.object("HostConfig")?;
        let mut request =
            Self { image: config.text("Image")?, text: body.to_string(), ..Self::default() };
        if request.image.is_empty() {
            return invalid("no image specified");
        }
        (request.spec.keep_container, request.spec.manual_start) = (true, true);
        request.placement.platforms.extend((!platform.is_empty()).then(|| platform.to_owned()));
        request.read_variables_and_labels(&mut config)?;
        request.read_options(&mut config, &mut host)?;
        request.read_process(&mut config, &mut host)?;
        request.read_lifecycle(&mut config, &mut host)?;
        request.read_resources(&mut host)?;
        request.read_isolation(&mut host)?;
        request.read_networks(&mut config, &mut host)?;
        request.read_mounts(&mut config, &mut host)?;
        request.warnings.extend(config.unused().chain(host.unused()));
        Ok(request)
    }

    /// Sets the image. `reference` is its name or full id, `config` is its `Config`, and `nodes`
    /// are the nodes that have it.
    pub fn set_image(&mut self, reference: &str, config: &Value, nodes: &[u64]) -> Result {
        let (name, digest) = reference.split_once('@').unwrap_or((reference, ""));
        let (image, tag) = match name.rsplit_once(':') {
            Some((image, tag)) if !tag.contains('/') => (image, tag),
            _ => (name, ""),
        };
        self.spec.image = image.to_owned();
        self.spec.tag = if digest.is_empty() { tag } else { digest }.to_owned();
        // Prefer the nodes that have the image: an image cannot be pulled by id, and copying it
        // takes longer than most one-off commands run.
        if (self.is_one_off || image == "sha256") && !self.follows_client() {
            self.restrict_to(nodes, false, true);
        }
        self.inherit_health_command(config)
    }

    /// Resolves a reference. `found` is the referenced container, or `None` if it does not exist.
    pub fn resolve(&mut self, reference: &Reference, found: Option<&Neighbor<'_>>) -> Result {
        let target = &reference.target;
        let neighbor = match (found, &reference.purpose) {
            (found, &Purpose::Affinity { anti, soft }) => {
                self.add_container_affinity(target, found, anti, soft);
                return Ok(());
            }
            (Some(neighbor), _) => neighbor,
            // On a user-defined network, Docker resolves links lazily, so the target need not exist
            // yet.
            (None, Purpose::Link { alias }) if self.has_user_network() => {
                self.link(target, alias);
                return Ok(());
            }
            (None, Purpose::Link { .. }) => {
                return invalid(format!(
                    "could not get container for {target}: No such container: {target}"
                ));
            }
            (None, _) => return invalid(format!("No such container: {target}")),
        };
        let mode = format!("container:{}", neighbor.name);
        // Compose links to every container of a service. These may be on different nodes, so its
        // links only express a preference for a node.
        let mut is_soft = false;
        match &reference.purpose {
            Purpose::Network => self.spec.network_mode = mode,
            Purpose::Pid => self.spec.engine.pid_mode = mode,
            Purpose::Ipc => self.spec.engine.ipc_mode = mode,
            Purpose::Link { alias } => {
                self.link(neighbor.name, alias);
                is_soft = self.compose_project().is_some();
            }
            Purpose::Volumes { read_only } => self.inherit_mounts(neighbor, *read_only)?,
            Purpose::Affinity { .. } => {}
        }
        self.add_container_affinity(target, Some(neighbor), false, is_soft);
        Ok(())
    }

    /// Returns the definition. Host paths, devices and loopback addresses in the request refer to
    /// the node `client_node`.
    pub fn to_definition(&self, id: &str, name: &str, client_node: u64) -> Result<Definition> {
        let mut spec = self.spec.clone();
        name.clone_into(&mut spec.engine_name);
        spec.envs = self.all_variables(name);
        spec.placement = Some(self.final_placement(client_node));
        network::default_hostname(&mut spec, id);
        let annotations = BTreeMap::from([
            (annotations::DOCKER_ID.to_owned(), id.to_owned()),
            (annotations::DOCKER_REQUEST.to_owned(), self.text.clone()),
        ]);
        let ObjectKey { group, name, .. } = container_key(id);
        let definition = Definition {
            prefix: DEFAULT_PREFIX.to_owned(),
            meta: Meta { group, name, annotations, ..Meta::default() },
            spec: Spec::Containers(Box::new(spec), None),
        };
        let problems = smr_model::validate(&definition);
        match problems.iter().find(|problem| problem.severity == Severity::Error) {
            Some(error) if error.path == "meta.annotations" => {
                invalid(format!("the container's configuration {}; {}", error.message, error.hint))
            }
            Some(error) => invalid(error.to_string().trim_start_matches("spec.")),
            None => Ok(definition),
        }
    }
}
