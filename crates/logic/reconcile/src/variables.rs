//! Template variables of a replica and the lookup of other objects.

use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use jiff::Timestamp;
use smr_model::{
    Definition, Kind, Mask, ObjectKey, Reason, ReasonCode, ReplicaKey, Spec,
    docker_names::swarm_slot_id,
};
use smr_template::{Context, Delimiters, Lookup, LookupError, ObjectKind, Reference};

use crate::objects::Objects;

/// Maximum nesting depth of looked-up values that are themselves templates with lookups.
const MAX_DEPTH: usize = 4;

/// Returns the built-in variables that do not depend on the node.
pub(crate) fn replica_variables(key: &ReplicaKey) -> BTreeMap<String, String> {
    let name = key.generated_name();
    BTreeMap::from([
        ("index".to_owned(), key.index.to_string()),
        ("taskId".to_owned(), swarm_slot_id(key)),
        ("fqdn".to_owned(), format!("cluster.{name}.private")),
        ("headless".to_owned(), format!("cluster.{}.{}.private", key.group, key.name)),
        ("name".to_owned(), name),
    ])
}

/// The template context of one replica. It tracks which objects were looked up.
pub(crate) struct Scope<'a> {
    objects: &'a dyn Objects,
    now: Timestamp,
    pub(crate) variables: BTreeMap<String, String>,
    used: RefCell<BTreeSet<ObjectKey>>,
    /// The confidential values touched so far.
    pub(crate) mask: RefCell<Mask>,
    /// The variables that viewers cannot see.
    pub(crate) confidential: BTreeSet<String>,
    /// Whether the last text looked up a secret.
    has_read_secret: Cell<bool>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        objects: &'a dyn Objects,
        now: Timestamp,
        variables: BTreeMap<String, String>,
    ) -> Self {
        Self {
            objects,
            now,
            variables,
            used: RefCell::default(),
            mask: RefCell::default(),
            confidential: BTreeSet::new(),
            has_read_secret: Cell::new(false),
        }
    }

    /// Returns the keys of all objects looked up, including missing ones.
    pub(crate) fn into_used(self) -> BTreeSet<ObjectKey> {
        self.used.into_inner()
    }

    pub(crate) fn object(&self, key: ObjectKey) -> Option<&'a Definition> {
        let found = self.objects.get(&key);
        self.used.borrow_mut().insert(key);
        found
    }

    /// Returns the object behind a network reference, if any. Compose's `external` gives it no group.
    pub(crate) fn network(&self, reference: &smr_model::spec::NetworkRef) -> Option<ObjectKey> {
        let exists = |key: &ObjectKey| self.object(key.clone()).is_some();
        let written = ObjectKey::new(Kind::Network, &reference.group, &reference.name);
        let by_name =
            || self.objects.network_named(&reference.name).filter(|_| reference.group.is_empty());
        Some(written).filter(exists).or_else(|| by_name().filter(exists))
    }

    /// Renders `text`. `field` is its path for error messages.
    pub(crate) fn text(&self, field: &str, text: &str) -> Result<String, Reason> {
        self.text_with(field, text, &self.variables)
    }

    fn text_with(
        &self,
        field: &str,
        text: &str,
        variables: &BTreeMap<String, String>,
    ) -> Result<String, Reason> {
        self.has_read_secret.set(false);
        let rendered = self.render(text, variables, 0).map_err(|err| reason(field, &err))?;
        if self.has_read_secret.get() {
            // A function such as `base64decode` may have changed the secret.
            let start = text.split("((").next().unwrap_or_default();
            let end = text.rsplit("))").next().unwrap_or_default();
            let computed = rendered.strip_prefix(start).unwrap_or(&rendered);
            let written: BTreeSet<&str> = text.lines().collect();
            let lines = computed.strip_suffix(end).unwrap_or(computed).lines();
            let lines: Vec<&str> = lines.filter(|it| !written.contains(it)).collect();
            self.mask.borrow_mut().add_secret(field, &lines.join("\n"));
        }
        Ok(rendered)
    }

    /// Renders a host path, and notes it if it has a confidential part.
    pub(crate) fn host_path(&self, field: &str, text: &str) -> Result<String, Reason> {
        let path = self.text(field, text)?;
        let mut words =
            text.split("((").skip(1).flat_map(|it| it.split(['.', ':', ' ', '"', ')', '|']));
        if self.has_read_secret.get() || words.any(|it| self.confidential.contains(it)) {
            self.mask.borrow_mut().add_path(&path, text);
        } else {
            self.mask.borrow_mut().add_public(path.clone());
        }
        Ok(path)
    }

    fn render(
        &self,
        text: &str,
        variables: &BTreeMap<String, String>,
        depth: usize,
    ) -> Result<String, smr_template::Error> {
        let lookup = NestedLookup { scope: self, variables, depth };
        let context = Context { variables: variables.into(), lookup: Some(&lookup), now: self.now };
        smr_template::render(text, Delimiters::Object, &context).map(|rendered| rendered.text)
    }

    /// Renders `texts` and defines them as variables. They may refer to each other in any order:
    /// each is rendered once its inputs are known.
    pub(crate) fn define(
        &mut self,
        field: &str,
        texts: &BTreeMap<String, String>,
    ) -> Result<(), Reason> {
        let mut pending: BTreeMap<&String, &String> = texts.iter().collect();
        while !pending.is_empty() {
            let mut known = self.variables.clone();
            known.retain(|name, _| !pending.contains_key(name));
            let mut resolved = Vec::new();
            let mut failure = None;
            for (name, text) in &pending {
                // A variable that refers to itself sees its previous value.
                let mut visible = Cow::Borrowed(&known);
                if let Some(before) = self.variables.get(*name) {
                    visible.to_mut().insert((*name).clone(), before.clone());
                }
                match self.text_with(&format!("{field}.{name}"), text, &visible) {
                    Ok(value) => {
                        if self.has_read_secret.get() {
                            self.confidential.insert((*name).clone());
                        }
                        resolved.push(((*name).clone(), value));
                    }
                    Err(err) => failure = failure.or(Some(err)),
                }
            }
            if resolved.is_empty() {
                return Err(failure.expect("no variable was resolved, so at least one failed"));
            }
            for (name, value) in resolved {
                pending.remove(&name);
                self.variables.insert(name, value);
            }
        }
        Ok(())
    }
}

/// An object lookup that tracks its nesting depth.
struct NestedLookup<'a, 'b> {
    scope: &'b Scope<'a>,
    variables: &'b BTreeMap<String, String>,
    depth: usize,
}

impl Lookup for NestedLookup<'_, '_> {
    fn lookup(&self, reference: &Reference) -> Result<String, LookupError> {
        let Reference::Object { prefix, kind, group, name, key } = reference else {
            return Err(LookupError::MissingKey { reference: reference.clone() });
        };
        let kind = match kind {
            ObjectKind::Secret => Kind::Secret,
            ObjectKind::Configuration => Kind::Configuration,
        };
        let object =
            ObjectKey { prefix: prefix.clone(), kind, group: group.clone(), name: name.clone() };
        let Some(definition) = self.scope.object(object) else {
            return Err(LookupError::MissingObject { reference: reference.clone() });
        };
        let missing = || LookupError::MissingKey { reference: reference.clone() };
        match &definition.spec {
            Spec::Secret(spec) => {
                let value = spec.data.get(key).ok_or_else(missing)?;
                self.scope.has_read_secret.set(true);
                self.scope.mask.borrow_mut().add_secret(&definition.key().short(), value);
                Ok(value.clone())
            }
            Spec::Configuration(spec) => {
                let text = spec.data.get(key).ok_or_else(missing)?;
                if self.depth >= MAX_DEPTH {
                    return Err(LookupError::TooDeep { reference: reference.clone() });
                }
                self.scope.render(text, self.variables, self.depth + 1).map_err(|source| {
                    LookupError::Inner { reference: reference.clone(), source: Box::new(source) }
                })
            }
            _ => Err(missing()),
        }
    }
}

/// Converts a template error in `field` to the reason the replica is pending.
fn reason(field: &str, err: &smr_template::Error) -> Reason {
    let code = if err.missing_object().is_some() {
        ReasonCode::MissingObject
    } else {
        ReasonCode::TemplateFailed
    };
    let mut message = format!("{field}: {err}");
    let mut cause = std::error::Error::source(err);
    while let Some(inner) = cause {
        let text = inner.to_string();
        if !message.ends_with(&text) {
            message.push_str(": ");
            message.push_str(&text);
        }
        cause = inner.source();
    }
    Reason::new(code, message)
}
