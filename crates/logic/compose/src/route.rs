//! The entries of the extension field `x-routes`.

use serde::Serialize;
use serde_json::Value;
use smr_model::tree::{Content, Node};

use crate::{
    collection::{Item, RawValue},
    reader::{Read, Reader},
};

/// A route in the syntax of definitions, kept as written. It is validated with the definition.
#[derive(Clone, Serialize)]
pub struct RouteEntry(pub Value);

/// The field of `auth` that names a secret of the project.
pub(crate) const PASSWORD_SECRET: &str = "passwordSecret";

impl RouteEntry {
    /// Returns the secret that has the password of the route.
    pub(crate) fn password_secret(&self) -> Option<&str> {
        self.0["auth"][PASSWORD_SECRET].as_str()
    }
}

impl Item for RouteEntry {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        let Some(RawValue(mut route)) = RawValue::read(node, reader) else { return Vec::new() };

        // As a number, the password `0.10` would lose its last digit.
        if let Content::Map(fields) = &node.content
            && let Some(auth) = fields.iter().find(|it| it.key == "auth")
            && let Content::Map(entries) = &auth.value.content
        {
            for entry in entries.iter().filter(|it| !it.value.is_null()) {
                if let Content::Scalar { text, .. } = &entry.value.content {
                    route["auth"][&entry.key] = text.as_str().into();
                }
            }
        }
        vec![Self(route)]
    }

    /// Returns host and path, so that an override file can change the options of a route.
    fn key(&self) -> String {
        let field = |name: &str| self.0.get(name).and_then(Value::as_str).unwrap_or_default();
        match &self.0 {
            Value::String(short) => short.clone(),
            _ => format!("{}{}", field("host"), field("path")),
        }
    }

    fn size(&self) -> usize {
        4 * self.0.to_string().len()
    }

    fn protects(&self) -> bool {
        let mut names = self.0.as_object().into_iter().flat_map(|it| it.keys());
        names.any(|it| {
            matches!(&*it.replace(['-', '_'], "").to_lowercase(), "allow" | "auth" | "forwardauth")
        })
    }

    fn duplicate_warning(&self) -> Option<String> {
        Some(format!("duplicate route `{}`", self.key()))
    }
}
