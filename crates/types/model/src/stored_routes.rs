//! Stores guarded routes so that older versions refuse to serve them.
//!
//! A node that returns to an older binary ignores `allow` and `forwardAuth`. It does answer 503 for a
//! route whose `httpauth` object is missing, so such a route is stored with one that cannot exist.

use serde::{Deserialize as _, Deserializer, Serializer};
use serde_json::{Value, json};

use crate::spec::{ObjectNameRef, Route};

fn lock() -> ObjectNameRef {
    ObjectNameRef { group: "smr".to_owned(), name: "guard+needs+upgrade".to_owned() }
}

/// Returns whether the route has a guard that older versions ignore.
fn needs_lock(route: &Route) -> bool {
    !route.allow.is_empty() || route.forward_auth.is_some()
}

pub(crate) fn serialize<S: Serializer>(routes: &[Route], serializer: S) -> Result<S::Ok, S::Error> {
    let locked = |it: &Route| Route {
        auth: it.auth.clone().or_else(|| needs_lock(it).then(lock)),
        ..it.clone()
    };
    serializer.collect_seq(routes.iter().map(locked))
}

/// Reads routes. One whose guard an older version has dropped stays locked.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Route>, D::Error> {
    let mut routes = Vec::<Route>::deserialize(deserializer)?;
    for route in routes.iter_mut().filter(|route| needs_lock(route)) {
        route.auth.take_if(|it| *it == lock());
    }
    Ok(routes)
}

/// Locks or unlocks the guarded routes in the JSON form of a definition.
pub fn set_locked(definition: &mut Value, is_locked: bool) {
    let routes = definition.pointer_mut("/spec/routes").and_then(Value::as_array_mut);
    let routes = routes.into_iter().flatten().filter_map(Value::as_object_mut);
    for route in routes.filter(|it| it.contains_key("allow") || it.contains_key("forwardAuth")) {
        if is_locked {
            route.entry("auth").or_insert_with(|| json!(lock()));
        } else if route.get("auth") == Some(&json!(lock())) {
            route.remove("auth");
        }
    }
}
