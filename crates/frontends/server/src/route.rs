//! Route definitions. One table drives the router, authorization and the API description.

use axum::routing::MethodRouter;
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;
use smr_pki::Role;
use smr_wire::ReadQuery;

use crate::api::Api;

/// The roles that may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Every role except join tokens.
    Read,
    /// Operators and administrators, for changes to workloads.
    Change,
    /// As [`Self::Change`], plus nodes that forward such a user's request. For commands in
    /// containers.
    Run,
    /// Administrators.
    Admin,
    /// Administrators, and nodes that forward an administrator's request.
    AdminOrNode,
    /// Administrators and holders of a join token, for joining the cluster.
    Join,
    /// Cluster members, for requests about themselves.
    Node,
}

impl Access {
    /// Returns whether a role has this access.
    pub(crate) fn allows(self, role: Role) -> bool {
        match self {
            Self::Read => role.may_read(),
            Self::Change => role.may_change(),
            Self::Run => role.may_change() || role.is_node(),
            Self::Admin => role.may_admin(),
            Self::AdminOrNode => role.may_admin() || role.is_node(),
            Self::Join => role.may_join(),
            Self::Node => role.is_node(),
        }
    }

    /// Returns the allowed roles as text.
    pub(crate) fn roles(self) -> &'static str {
        match self {
            Self::Read => "viewer, operator, admin, node",
            Self::Change => "operator, admin",
            Self::Run => "operator, admin, node",
            Self::Admin => "admin",
            Self::AdminOrNode => "admin, node",
            Self::Join => "admin, join",
            Self::Node => "node",
        }
    }
}

/// A function that generates the schema of a type.
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// One method of one path.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// Path with `{parameters}`.
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    /// Name in the API description, `verb_resource`.
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    /// Types whose fields are the allowed query parameters; others are rejected.
    pub(crate) queries: Vec<SchemaOf>,
    /// Media type of the request body, and its schema if it is typed JSON.
    pub(crate) body: Option<(&'static str, Option<SchemaOf>)>,
    /// Media type of the response, and its schema if it is JSON.
    pub(crate) response: (&'static str, Option<SchemaOf>),
    /// Whether the route is exempt from the request timeout.
    pub(crate) no_timeout: bool,
    pub(crate) handler: fn() -> MethodRouter<Api>,
}

impl Route {
    pub(crate) fn new(
        access: Access,
        method: Method,
        path: &'static str,
        name: &'static str,
        handler: fn() -> MethodRouter<Api>,
    ) -> Self {
        Self {
            method,
            path,
            access,
            name,
            summary: "",
            queries: Vec::new(),
            body: None,
            response: ("text/plain", None),
            no_timeout: false,
            handler,
        }
    }

    pub(crate) fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
        self.queries.push(SchemaGenerator::subschema_for::<T>);
        self
    }

    /// Marks a keyspace read, whose handler takes [`crate::extract::ReadControl`].
    pub(crate) fn keyspace_read(self) -> Self {
        self.query::<ReadQuery>()
    }

    pub(crate) fn body(mut self, media: &'static str) -> Self {
        self.body = Some((media, None));
        self
    }

    /// Declares a JSON request body of type `T`.
    pub(crate) fn json_body<T: JsonSchema>(mut self) -> Self {
        self.body = Some(("application/json", Some(SchemaGenerator::subschema_for::<T>)));
        self
    }

    pub(crate) fn json<T: JsonSchema>(self) -> Self {
        self.lines::<T>("application/json")
    }

    /// Declares a response of this media type that consists of JSON documents of type `T`.
    pub(crate) fn lines<T: JsonSchema>(mut self, media: &'static str) -> Self {
        self.response = (media, Some(SchemaGenerator::subschema_for::<T>));
        self
    }

    pub(crate) fn media(mut self, media: &'static str) -> Self {
        self.response = (media, None);
        self
    }

    pub(crate) fn no_timeout(mut self) -> Self {
        self.no_timeout = true;
        self
    }

    /// Returns the names of the query parameters.
    pub(crate) fn parameters(&self) -> Vec<String> {
        self.query_fields().into_iter().map(|(name, _)| name).collect()
    }

    /// Returns the names and schemas of the query parameters.
    pub(crate) fn query_fields(&self) -> Vec<(String, Value)> {
        let mut fields = Vec::new();
        for schema_of in &self.queries {
            let schema = schema_of(&mut inline_generator());
            let properties = schema.get("properties").and_then(Value::as_object);
            fields.extend(properties.cloned().unwrap_or_default());
        }
        fields
    }
}

/// Returns a generator that inlines subschemas.
fn inline_generator() -> SchemaGenerator {
    let settings = schemars::generate::SchemaSettings::draft2020_12();
    settings.with(|settings| settings.inline_subschemas = true).into_generator()
}
