//! The entries of the extension field `x-routes`.

use serde::Serialize;
use serde_json::Value;
use smr_model::tree::Node;

use crate::{
    collection::{Item, RawValue},
    reader::{Read, Reader},
};

/// A route in the syntax of definitions, kept as written. It is validated with the definition.
#[derive(Clone, Serialize)]
pub struct RouteEntry(pub Value);

impl Item for RouteEntry {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        RawValue::read(node, reader).map(|raw| Self(raw.0)).into_iter().collect()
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
