//! Services: converts between Swarm's `ServiceSpec` and `containers` definitions.
//!
//! [`to_definition`] converts a new service and stores its spec in an annotation. [`current_spec`]
//! returns the spec that clients see. [`updated`] applies only the differences between that spec
//! and a new one, which preserves settings that a spec cannot express.

mod container;
mod describe;
mod endpoint;
mod policies;
mod shape;
mod status;
mod template;
#[cfg(test)]
mod tests;
mod update;

use std::collections::BTreeMap;

use serde_json::Value;
use smr_docker_spec::{InvalidRequest, create::RequestedVolume, resource::string_map};
use smr_model::{
    Definition, Kind, Meta, ObjectKey, Protocol, Severity, Spec,
    annotations::{DOCKER_REQUEST, FORCE_LABEL, SWARM_ID, SWARM_NAME},
    spec::{ContainersSpec, NetworkRef},
};

pub use self::{
    container::inherits_health_command,
    describe::current_spec,
    endpoint::{endpoint, fixed_ports},
    shape::{ignored_fields, insert_defaults, is_job, mode, normalize},
    status::{ReplicaCounts, running_generation, service_status, update_status},
    update::{check_rollback, forbidden_change, is_equivalent, job_iteration, retried, updated},
};
use crate::identity;

type Result<T = ()> = std::result::Result<T, InvalidRequest>;

/// The prefix of the internal container labels that are changed to force containers to be replaced.
const OWN_LABELS: &str = "io.smr.swarm.";
/// The maximum length of a service's name.
const MAX_NAME_LEN: usize = 63;

/// The cluster lookups that a conversion needs.
pub trait Names {
    /// Finds a network by id or name. Returns its id and the reference to use in definitions.
    fn network(&self, reference: &str) -> Option<(String, NetworkRef)>;

    /// Finds a `secret` or `resource` object by its Swarm id. Also returns the key of its content.
    fn data(&self, kind: Kind, id: &str) -> Option<(ObjectKey, String)>;

    /// Returns the name of the node with this Swarm id.
    fn node(&self, id: &str) -> Option<String>;

    /// Returns the ports that other services publish, each with its owner.
    fn published_ports(&self) -> BTreeMap<(u16, Protocol), PortOwner> {
        BTreeMap::new()
    }

    /// Returns the `Config` of an image, or null. Needed only if [`inherits_health_command`] is
    /// true.
    fn image_config(&self, _image: &str) -> &Value {
        &Value::Null
    }
}

/// A service that publishes a port.
#[derive(Debug, Clone)]
pub struct PortOwner {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// Whether it publishes the port on every node.
    pub is_ingress: bool,
}

/// Converts the spec of a new service. Also returns a warning for each setting that has no effect.
pub fn to_definition(
    spec: &Value,
    id: &str,
    names: &dyn Names,
) -> Result<(Definition, Vec<String>)> {
    let request = normalize(spec, names)?;
    let Conversion { mut spec, errors, warnings, .. } = Conversion::run(&request, id, names)?;
    if let Some(error) = errors.into_iter().next() {
        return invalid(error);
    }
    endpoint::claim_ports(&mut spec, &ContainersSpec::default(), names)?;
    let name = text(&request["Name"]);
    let key = identity::object_key(Kind::Containers, name, &string_map(&request["Labels"]));
    let annotations = BTreeMap::from([
        (SWARM_ID.to_owned(), id.to_owned()),
        (SWARM_NAME.to_owned(), name.to_owned()),
        (DOCKER_REQUEST.to_owned(), request.to_string()),
    ]);
    let definition = Definition {
        prefix: key.prefix,
        meta: Meta { group: key.group, name: key.name, annotations, ..Meta::default() },
        spec: Spec::Containers(Box::new(spec), None),
    };
    validate(&definition)?;
    Ok((definition, warnings))
}

/// Returns the named volumes of a spec with their settings. A volume with a fixed name is always
/// included. A volume whose name contains `{{.Task.Slot}}` is included once per slot, but only if
/// its mount sets a driver or options.
pub fn volumes(spec: &Value, id: &str) -> Result<Vec<RequestedVolume>> {
    let names = describe::NoLookups(&ContainersSpec::default());
    Ok(Conversion::run(&normalize(spec, &names)?, id, &names)?.volumes)
}

/// A spec that is being converted.
struct Conversion<'a> {
    /// The normalized spec.
    request: &'a Value,
    id: &'a str,
    names: &'a dyn Names,
    spec: ContainersSpec,
    volumes: Vec<RequestedVolume>,
    warnings: Vec<String>,
    /// Errors that do not abort the conversion. An update may keep a setting that would be rejected
    /// in a new service, such as a constraint from a definition file that Swarm's syntax cannot
    /// express.
    errors: Vec<String>,
    /// The total size of the template output so far.
    expanded_bytes: usize,
}

impl<'a> Conversion<'a> {
    fn run(request: &'a Value, id: &'a str, names: &'a dyn Names) -> Result<Self> {
        let (spec, volumes, warnings, errors) = Default::default();
        let mut this =
            Self { request, id, names, spec, volumes, warnings, errors, expanded_bytes: 0 };
        this.check_name();
        this.read_container()?;
        this.read_policies();
        this.read_networks();
        this.read_members();
        this.read_ports();
        this.read_routes();
        this.read_schedules();
        Ok(this)
    }

    fn refuse(&mut self, message: impl Into<String>) {
        self.errors.push(message.into());
    }

    fn name(&self) -> &'a str {
        text(&self.request["Name"])
    }

    fn task(&self) -> &'a Value {
        &self.request["TaskTemplate"]
    }

    /// Reads the routes in the label of the service, or else in that of its containers.
    fn read_routes(&mut self) {
        let labels = [&self.request["Labels"], &self.task()["ContainerSpec"]["Labels"]];
        for (name, _) in labels.into_iter().filter_map(Value::as_object).flatten() {
            self.errors.extend(smr_model::unread_label(name, smr_model::NamePlace::Service));
        }
        let label = labels.iter().find_map(|it| it[smr_model::ROUTES_LABEL].as_str());
        match smr_model::routes_in_label(label.unwrap_or_default()) {
            Ok((routes, warnings)) => {
                self.spec.routes = routes;
                self.warnings.extend(warnings);
            }
            Err(message) => self.refuse(message),
        }
    }

    /// Returns the labels of the containers and then, with precedence, those of the service.
    fn all_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = [&self.task()["ContainerSpec"]["Labels"], &self.request["Labels"]];
        let labels = labels.into_iter().filter_map(Value::as_object).flatten();
        labels.filter_map(|(name, it)| Some((name.as_str(), it.as_str()?)))
    }

    fn read_members(&mut self) {
        let members = smr_model::members_in_labels(self.all_labels());
        match members {
            Ok(members) => self.spec.members = members,
            Err(message) => self.refuse(message),
        }
    }

    fn read_schedules(&mut self) {
        let schedules = smr_jobs::schedules_in_labels(self.all_labels());
        match schedules {
            Ok(found) => {
                (self.spec.schedule, self.spec.jobs) = (found.schedule, found.jobs);
                (self.spec.backup, self.spec.standby) = (found.backup, found.standby);
                self.warnings.extend(found.warnings);
            }
            Err(message) => self.refuse(message),
        }
    }

    fn check_name(&mut self) {
        let (name, is_edge) = (self.name(), |c: char| c.is_ascii_alphanumeric());
        let is_valid = name.chars().all(|c| is_edge(c) || matches!(c, '-' | '_'));
        if !(is_valid && name.starts_with(is_edge) && name.ends_with(is_edge)) {
            self.refuse("name must be valid as a DNS name component");
        } else if name.len() > MAX_NAME_LEN {
            self.refuse("name must be 63 characters or fewer");
        }
    }
}

fn validate(definition: &Definition) -> Result {
    let problems = smr_model::validate(definition);
    match problems.iter().find(|problem| problem.severity == Severity::Error) {
        Some(error) if error.path == "meta.annotations" => {
            invalid(format!("the service's spec {}; {}", error.message, error.hint))
        }
        Some(error) => invalid(error.to_string().trim_start_matches("spec.")),
        None => Ok(()),
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(InvalidRequest(message.into()))
}

fn containers(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) => Some(spec),
        _ => None,
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Reads a non-negative integer. Zero means unset and is returned as `None`.
fn amount(value: &Value) -> Option<u64> {
    value.as_u64().filter(|number| *number > 0)
}

fn saturated(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Builds an object, without the fields that are null, false or empty.
fn object(fields: &[(&str, Value)]) -> Value {
    let is_set = |value: &Value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    };
    let set = fields.iter().filter(|(_, value)| is_set(value));
    Value::Object(set.map(|(key, value)| ((*key).to_owned(), value.clone())).collect())
}
