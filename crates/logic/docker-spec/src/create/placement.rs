//! The placement of a container: classic Swarm's rules, and the rules that other options imply.
//!
//! `docker run` has no flag for placement, so rules are passed as environment variables
//! (`-e constraint:disk==ssd`) or as labels.

use smr_model::{
    COMPOSE_PROJECT_LABEL, HostNeed,
    constraint::{Affinity, Attribute, Constraint},
    spec::{ContainersSpec, Placement, Reschedule, Strategy, VolumeType},
};

use super::{ContainerRequest, Neighbor, Purpose, Reference, Result, invalid};
use crate::InvalidRequest;

/// The kinds of rules, each with the label that holds a JSON list of them.
const KINDS: [(&str, &str); 4] = [
    ("constraint", "com.docker.swarm.constraints"),
    ("affinity", "com.docker.swarm.affinities"),
    ("reschedule", "com.docker.swarm.reschedule-policies"),
    ("whitelist", "com.docker.swarm.whitelists"),
];

/// The kind of a rule, and its expression.
type Rule = (&'static str, String);

pub(super) fn rule_in_variable(variable: &str) -> Option<Rule> {
    let (prefix, expression) = variable.split_once(':')?;
    let (kind, _) = KINDS.iter().find(|(kind, _)| *kind == prefix)?;
    Some((kind, expression.to_owned()))
}

pub(super) fn rules_in_label(key: &str, value: &str) -> Result<Vec<Rule>> {
    if key.starts_with("io.smr.constraint.") {
        return Ok(vec![("constraint", value.to_owned())]);
    }
    let Some((kind, _)) = KINDS.iter().find(|(_, label)| *label == key) else {
        return Ok(Vec::new());
    };
    match serde_json::from_str::<Vec<String>>(value) {
        Ok(list) => Ok(list.into_iter().map(|expression| (*kind, expression)).collect()),
        Err(_) => invalid(format!("the label {key} must be a JSON list of strings")),
    }
}

/// A rule of the form `KEY OPERATOR [~]VALUE`.
struct Expression<'a> {
    key: &'a str,
    operator: &'a str,
    is_soft: bool,
    value: &'a str,
}

impl<'a> Expression<'a> {
    fn parse(text: &'a str) -> Result<Self> {
        const SIGNS: [char; 4] = ['=', '!', '<', '>'];
        let Some((key, rest)) = text.find(SIGNS).map(|at| text.split_at(at)) else {
            return invalid(format!("One of operator ==, != is expected in '{text}'"));
        };
        let (operator, value) = rest.split_at(rest.len() - rest.trim_start_matches(SIGNS).len());
        let (key, value) = (key.trim(), value.trim());
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-/".contains(c);
        if key.is_empty() || !key.chars().all(is_allowed) {
            return invalid(format!("Key '{key}' is invalid"));
        }
        let is_soft = value.starts_with('~');
        Ok(Self { key, operator, is_soft, value: value.strip_prefix('~').unwrap_or(value) })
    }
}

fn marks(anti: bool, soft: bool) -> String {
    format!("{}{}", if soft { "~" } else { "" }, if anti { "!" } else { "" })
}

fn host_paths(spec: &ContainersSpec) -> impl Iterator<Item = &str> {
    let binds = spec.volumes.iter().filter(|volume| volume.kind == VolumeType::Bind);
    binds.map(|volume| volume.host_path.as_str())
}

impl ContainerRequest {
    pub(super) fn read_rules(&mut self, rules: &[Rule]) -> Result {
        /// Half of the limit for a definition, which leaves room for the implied rules.
        const MAX_RULES: usize = 32;
        if rules.len() > MAX_RULES {
            return invalid(format!("a container can have at most {MAX_RULES} placement rules"));
        }
        let mut policies = Vec::new();
        for (kind, text) in rules {
            if *kind == "reschedule" {
                policies.push(text.as_str());
                continue;
            }
            let rule = Expression::parse(text)?;
            match *kind {
                "constraint" if rule.key == "reschedule" => policies.push(rule.value),
                "affinity" => self.read_affinity(&rule)?,
                "whitelist" => {
                    let choices: Vec<String> = rule.value.split('|').map(regex::escape).collect();
                    let value = &format!("/^({})$/", choices.join("|"));
                    self.read_constraint(&Expression { value, ..rule })?;
                }
                _ => self.read_constraint(&rule)?,
            }
        }
        policies.dedup();
        // Only a written policy accepts that a drain leaves the container's files behind.
        self.placement.move_on_drain = policies == ["on-node-failure"];
        self.spec.reschedule = match policies[..] {
            [] | ["on-node-failure"] => Reschedule::OnNodeFailure,
            ["always"] => Reschedule::Always,
            ["never" | "off"] => Reschedule::Never,
            [policy] => {
                return invalid(format!(
                    "invalid reschedule policy: {policy}; use on-node-failure, always or never"
                ));
            }
            _ => return invalid("too many reschedule policies"),
        };
        Ok(())
    }

    fn read_constraint(&mut self, rule: &Expression<'_>) -> Result {
        let Expression { key, operator, is_soft, value } = *rule;
        let is_attribute = Attribute::parse(key).is_ok()
            || ["node.", "engine."].iter().any(|prefix| key.starts_with(prefix));
        let prefix = if is_attribute { "" } else { "labels." };
        let text = format!("{prefix}{key}{operator}{}{value}", marks(false, is_soft));
        let refused = |error| InvalidRequest(format!("invalid constraint '{text}': {error}"));
        self.placement.constraints.push(text.parse::<Constraint>().map_err(refused)?.to_string());
        self.has_required_node |= !is_soft;
        self.has_preferred_node |= is_soft;
        Ok(())
    }

    fn read_affinity(&mut self, rule: &Expression<'_>) -> Result {
        let (anti, soft) = (rule.operator == "!=", rule.is_soft);
        self.has_preferred_node |= soft;
        if !matches!(rule.operator, "=" | "==" | "!=") {
            return invalid(format!("One of operator ==, != is expected after '{}'", rule.key));
        }
        let text = format!("{}label.{}=={}", marks(anti, soft), rule.key, rule.value);
        if text.parse::<Affinity>().is_err() {
            return invalid(format!("Value '{}' is invalid", rule.value));
        }
        let purpose = Purpose::Affinity { anti, soft };
        let reference = Reference { target: rule.value.to_owned(), purpose };
        match rule.key {
            "container" => self.references.push(reference),
            "image" => self.image_affinities.push(reference),
            _ => {
                self.placement.affinity.push(text);
                self.has_required_node |= !anti && !soft;
            }
        }
        Ok(())
    }

    /// Adds an affinity to a container, or to those whose names match `pattern` if none was found.
    pub(super) fn add_container_affinity(
        &mut self,
        pattern: &str,
        found: Option<&Neighbor<'_>>,
        anti: bool,
        soft: bool,
    ) {
        self.has_required_node |= !anti && !soft;
        let target = match found {
            Some(Neighbor { object: Some(key), .. }) => {
                format!("containers/{}/{}", key.group, key.name)
            }
            Some(neighbor) => return self.restrict_to(&[neighbor.node], anti, soft),
            None => format!("label.smr.engineName=={pattern}"),
        };
        let rule = marks(anti, soft) + &target;
        if !self.placement.affinity.contains(&rule) {
            self.placement.affinity.push(rule);
        }
    }

    /// Resolves an image affinity, given the nodes that have the image. Returns whether any node
    /// can satisfy the affinity.
    pub fn prefer_image(&mut self, affinity: &Reference, nodes: &[u64]) -> bool {
        let Purpose::Affinity { anti, soft } = affinity.purpose else { return true };
        self.restrict_to(nodes, anti, soft);
        self.has_required_node |= !anti && !soft;
        anti || soft || !nodes.is_empty()
    }

    /// Pins the container to a node, such as the node that will hold a volume's data.
    pub fn require_node(&mut self, node: u64) {
        self.restrict_to(&[node], false, false);
    }

    /// Adds a constraint that selects these nodes, or with `anti` excludes them. Does nothing if
    /// `nodes` is empty.
    pub(super) fn restrict_to(&mut self, nodes: &[u64], anti: bool, soft: bool) {
        let mut ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
        ids.sort_unstable();
        // Use a regular expression even for a single node. Contradictory rules then pass validation
        // and reach the scheduler, which explains why no node fits.
        let operator = if anti { "!=" } else { "==" };
        let rule = format!("node.id{operator}{}/^({})$/", marks(false, soft), ids.join("|"));
        if !nodes.is_empty() && !self.placement.constraints.contains(&rule) {
            self.placement.constraints.push(rule);
        }
    }

    /// Marks this container as the replacement for `object`, whose specification is `previous`.
    /// Returns whether both mount the same host path, whose data is then on the old container's
    /// node.
    pub fn replace(&mut self, object: &str, previous: &ContainersSpec) -> bool {
        object.clone_into(&mut self.placement.replaces);
        host_paths(&self.spec).any(|path| host_paths(previous).any(|other| other == path))
    }

    /// Returns the first host path that the container mounts.
    pub fn host_path(&self) -> Option<&str> {
        host_paths(&self.spec).next()
    }

    pub(super) fn compose_project(&self) -> Option<&str> {
        self.spec.labels.get(COMPOSE_PROJECT_LABEL).map(String::as_str)
    }

    /// Returns whether the engine chooses the number of a published port.
    pub fn has_random_port(&self) -> bool {
        let spec = &self.spec;
        let mut published = smr_model::port_ranges(&spec.ports).filter(|it| !it.0.host.is_empty());
        spec.has_addresses()
            && (spec.engine.publish_all || published.any(|(_, range)| range.fixed_host().is_none()))
    }

    /// Returns whether the container belongs on the client's node because of a random port.
    ///
    /// Clients such as Testcontainers read only the port's number, and connect to the host whose API
    /// they called. Every engine counts from the same number, so they would reach another container.
    /// The preferences that a request implies therefore give way; those that the user wrote do not.
    pub(super) fn follows_client(&self) -> bool {
        self.has_random_port() && !self.has_required_node && !self.has_preferred_node
    }

    pub(super) fn final_placement(&self, client_node: u64) -> Placement {
        let (spec, mut placement) = (&self.spec, self.placement.clone());
        // The limits in a Compose file often add up to more than a machine has. Docker runs such a
        // project anyway, so do not reserve its limits.
        placement.reserve_limits = self.compose_project().is_none();
        let has_limits = spec.cpus.is_some() || spec.memory.is_some();
        // Bin-packing containers that reserve nothing would put all of them on one node.
        if spec.memory_reservation.is_none() && !(placement.reserve_limits && has_limits) {
            placement.strategy = Some(Strategy::Spread);
        }
        let project =
            self.compose_project().map(|name| format!("~label.{COMPOSE_PROJECT_LABEL}=={name}"));
        let project = project.filter(|rule| rule.parse::<Affinity>().is_ok());
        placement.affinity.extend(project.filter(|_| !self.follows_client()));
        let need = spec.host_need();
        let needs_client_node = need == Some(HostNeed::Device)
            || spec.volumes.iter().any(|it| it.kind == VolumeType::Bind && spec.is_pinned_by(it));
        if self.has_required_node {
            return placement;
        }
        match need {
            _ if needs_client_node => placement.constraints.push(format!("node.id=={client_node}")),
            // Only a preference, because a node may have addresses that it does not report.
            Some(HostNeed::Address(address)) => {
                placement.constraints.push(format!("node.ip==~{address}"));
            }
            // Every node has a loopback address, a system path and free ports, but the user means
            // those of this one. A preference, because the container may have to run where its
            // volumes are.
            _ if need.is_some() || host_paths(spec).next().is_some() || self.follows_client() => {
                placement.constraints.push(format!("node.id==~{client_node}"));
            }
            _ => {}
        }
        placement
    }
}
