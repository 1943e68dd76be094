//! Reads the routes that earlier releases have stored.
//!
//! Up to 0.6, a route with `allow` or `forwardAuth` was stored with an `httpauth` object that cannot
//! exist, so that a binary without those guards would not serve it.

use serde::{Deserialize as _, Deserializer};
use serde_json::{Value, json};

use crate::spec::{ObjectNameRef, Route};

fn lock() -> ObjectNameRef {
    ObjectNameRef { group: "smr".to_owned(), name: "guard+needs+upgrade".to_owned() }
}

/// Returns whether the route has a guard for which it was locked.
fn needs_lock(route: &Route) -> bool {
    !route.allow.is_empty() || route.forward_auth.is_some()
}

/// Reads routes. One whose guard an older version has dropped stays locked.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Route>, D::Error> {
    let mut routes = Vec::<Route>::deserialize(deserializer)?;
    for route in routes.iter_mut().filter(|route| needs_lock(route)) {
        route.auth.take_if(|it| *it == lock());
    }

    for route in routes.iter_mut().filter(|route| route.has_https_target()) {
        route.verify.get_or_insert(false);
    }
    Ok(routes)
}

/// Gives `verify` this value in each route that leads to an HTTPS target and lacks it. `spec` is in JSON form.
///
/// That is `true` for what a user writes. It is `false` for what is stored: older versions verified
/// nothing, and an upgrade must not take a site down.
pub fn default_verify(spec: &mut Value, verifies: bool) {
    let routes = spec.get_mut("routes").and_then(Value::as_array_mut);
    let has_https_target = |route: &&mut Value| {
        route["protocol"] == "https" && route["target"].as_str().is_some_and(|it| !it.is_empty())
    };

    for route in routes.into_iter().flatten().filter(has_https_target) {
        if route["verify"].is_null() {
            route["verify"] = verifies.into();
        }
    }
}

/// Unlocks the guarded routes in the JSON form of a definition.
pub fn unlock(definition: &mut Value) {
    let routes = definition.pointer_mut("/spec/routes").and_then(Value::as_array_mut);
    let routes = routes.into_iter().flatten().filter_map(Value::as_object_mut);
    for route in routes.filter(|it| it.contains_key("allow") || it.contains_key("forwardAuth")) {
        if route.get("auth") == Some(&json!(lock())) {
            route.remove("auth");
        }
    }
}
