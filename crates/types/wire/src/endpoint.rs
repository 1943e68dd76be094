//! What a row of [`crate::endpoints`] declares.

use std::marker::PhantomData;

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::Value;

use crate::{
    Access, ReadQuery,
    content::{Format, SchemaOf},
};

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "HTTP defines them")]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl Method {
    /// Returns the name in a request.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// A [`Route`] with the types that its handler and its callers must use: `N` path parameters, the
/// query `Q`, and the [formats](crate::content) of the request body `B` and of the response `R`.
///
/// Generic code is compiled once per endpoint, so it should only check types and pass `route` on.
#[derive(Debug)]
pub struct Endpoint<const N: usize, Q, B, R> {
    /// The declaration without its types.
    pub route: Route,
    pub(crate) types: PhantomData<(Q, B, R)>,
}

/// One method of one path.
#[derive(Debug)]
pub struct Route {
    pub(crate) name: &'static str,
    pub(crate) comment: &'static str,
    /// The method.
    pub method: Method,
    /// The path, with `{parameters}`.
    pub path: &'static str,
    /// Who may use it.
    pub access: Access,
    /// Whether it reads the keyspace, and therefore accepts [`ReadQuery`].
    pub stale: bool,
    /// Whether the server's request timeout applies until the response begins.
    pub timeout: bool,
    pub(crate) query: SchemaOf,
    /// The format of the request body, if there is one.
    pub body: Option<Format>,
    /// The format of a successful response.
    pub response: Format,
}

impl Route {
    /// Returns the route that serves a request. As in the server's router, a literal segment takes
    /// precedence over a parameter, whatever the method is.
    pub fn find(method: &str, path: &str) -> Option<&'static Self> {
        let routes = || crate::endpoints::ALL.iter().copied();
        let parameters =
            |route: &&Self| route.path.split('/').map(is_parameter).collect::<Vec<_>>();
        let closest = routes().filter(|route| route.matches(path)).min_by_key(parameters)?;
        routes().find(|route| route.path == closest.path && route.method.as_str() == method)
    }

    fn matches(&self, path: &str) -> bool {
        let mut segments = path.split('/');
        let has_all = self.path.split('/').all(|wanted| {
            segments
                .next()
                .is_some_and(|it| it == wanted || (is_parameter(wanted) && !it.is_empty()))
        });
        has_all && segments.next().is_none()
    }

    /// Returns the name in the API description, `verb_resource`.
    pub fn operation_id(&self) -> String {
        self.name.to_ascii_lowercase()
    }

    /// Says what a request to `path` does, to follow "not allowed to": ``restart a replica (`shop/web`)``.
    pub fn action(&self, path: &str) -> String {
        let clause = self.summary().split([',', ';', ':', '.']).next().unwrap_or_default();
        let (first, rest) = clause.split_at_checked(1).unwrap_or_default();
        let action = first.to_lowercase() + rest;

        let segments = self.path.split('/').zip(path.split('/'));
        let names: Vec<_> = segments.filter(|(it, _)| is_parameter(it)).map(|it| it.1).collect();
        if names.is_empty() { action } else { format!("{action} (`{}`)", names.join("/")) }
    }

    /// Returns whether a request changes the cluster, or may lead to a change.
    pub fn is_change(&self) -> bool {
        self.method != Method::Get && self.access != Access::Viewer
    }

    /// Returns the summary in the API description.
    pub fn summary(&self) -> &'static str {
        self.comment.trim().trim_end_matches('.')
    }

    /// Returns the names of the path parameters.
    pub fn path_parameters(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
    }

    /// Returns the names and schemas of the query parameters. The server rejects all others.
    pub fn query_parameters(&self) -> Vec<(String, Value)> {
        let stale = self.stale.then_some::<SchemaOf>(SchemaGenerator::subschema_for::<ReadQuery>);
        let mut parameters = Vec::new();
        for schema_of in [self.query].into_iter().chain(stale) {
            let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
            let schema = schema_of(&mut settings.into_generator());
            let properties = schema.get("properties").and_then(Value::as_object);
            parameters.extend(properties.cloned().unwrap_or_default());
        }
        parameters
    }
}

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

fn is_parameter(segment: &str) -> bool {
    segment.starts_with('{')
}

pub(crate) const fn count_parameters(path: &str) -> usize {
    let (mut bytes, mut count) = (path.as_bytes(), 0);
    while let [first, rest @ ..] = bytes {
        if *first == b'{' {
            count += 1;
        }
        bytes = rest;
    }
    count
}

/// Declares one [`Endpoint`] per row, and `ALL`. They are statics, so that the functions behind
/// their schemas are compiled here and not in every crate that names an endpoint.
macro_rules! endpoints {
    ($(
        $(#[doc = $comment:literal])+
        $name:ident: $method:ident $path:literal,
            access: $access:ident, stale: $stale:literal,
            timeout: $timeout:literal, query: $query:ty, body: $body:ty, response: $response:ty;
    )*) => {
        $(
            $(#[doc = $comment])+
            pub static $name: $crate::Endpoint<
                { $crate::endpoint::count_parameters($path) },
                $query,
                $body,
                $response,
            > = $crate::Endpoint {
                route: $crate::Route {
                    name: stringify!($name),
                    comment: concat!($($comment),+),
                    method: $crate::Method::$method,
                    path: $path,
                    access: $crate::Access::$access,
                    stale: $stale,
                    timeout: $timeout,
                    query: schemars::SchemaGenerator::subschema_for::<$query>,
                    body: <$body as $crate::content::OptionalContent>::FORMAT,
                    response: <$response as $crate::content::Content>::FORMAT,
                },
                types: std::marker::PhantomData,
            };
        )*

        /// Every route, in the order of the API description.
        pub const ALL: &[&$crate::Route] = &[$(&$name.route),*];
    };
}
pub(crate) use endpoints;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::{ALL, COMMIT_GITOPS, REQUEST_GITOPS};

    #[test]
    fn no_route_hides_another() {
        for route in ALL {
            let path = route.path.replace(['{', '}'], "-");
            assert_eq!(Route::find(route.method.as_str(), &path), Some(*route));
        }
    }

    #[test]
    fn a_literal_segment_takes_precedence_over_a_parameter() {
        let find = |action| Route::find("POST", &format!("/api/v1/gitops/shop/main/{action}"));
        assert_eq!(find("commits"), Some(&COMMIT_GITOPS.route));
        assert_eq!(find("sync"), Some(&REQUEST_GITOPS.route));
        assert_eq!(find(""), None);
        assert_eq!(find("sync/now"), None);
    }

    #[test]
    fn no_route_for_viewers_or_join_tokens_takes_a_large_body() {
        for route in ALL.iter().filter(|it| it.access.allows("viewer") || it.access.allows("join"))
        {
            assert!(route.body.is_none_or(|body| !body.is_large), "{}", route.name);
        }
    }
}
