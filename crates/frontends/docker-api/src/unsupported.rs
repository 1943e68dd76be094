//! The parts of Docker's API that the cluster does not offer, and what to use instead.

use http::StatusCode;

use crate::reply::Failure;

/// For each unsupported feature: its first path segment, its name in errors, and the alternative.
const FEATURES: &[(&str, &str, &str)] =
    &[("plugins", "plugins", "manage them on each node with `docker --context default plugin`")];

/// Returns whether the paths of an unsupported feature start with this segment.
pub(crate) fn has_first_segment(segment: &str) -> bool {
    FEATURES.iter().any(|(name, ..)| *name == segment)
}

/// Returns the response to a request that has no route.
pub(crate) fn refusal(method: &str, path: &str) -> Failure {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    let (what, instead) = match segments[..] {
        ["containers", .., "checkpoints"] | ["containers", .., "checkpoints", _] => {
            ("checkpoints", "use `docker --context default checkpoint` on the container's node")
        }
        ["images", "search"] => ("registry searches", "use `docker --context default search`"),
        _ => match FEATURES.iter().find(|(name, ..)| segments.first() == Some(name)) {
            Some((_, what, instead)) => (*what, *instead),
            None => return Failure::not_found("page not found"),
        },
    };
    // `docker inspect NAME` asks for every kind of object in turn, and continues only after a 404.
    let is_lookup = method == "GET"
        && matches!(segments[..], [kind, _, ..] if !["containers", "images"].contains(&kind));
    let status = if is_lookup { StatusCode::NOT_FOUND } else { StatusCode::NOT_IMPLEMENTED };
    Failure::new(status, format!("{what} are not supported by the cluster; {instead}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_is_not_found_and_anything_else_is_not_implemented() {
        for (method, path, status, text) in [
            ("GET", "/plugins/a/b/json", 404, "--context default plugin"),
            ("GET", "/plugins", 501, "--context default plugin"),
            ("DELETE", "/containers/web/checkpoints/one", 501, "checkpoint"),
            ("GET", "/images/search", 501, "search"),
            ("GET", "/nothing", 404, "page not found"),
        ] {
            let failure = refusal(method, path);
            assert_eq!(failure.status, status, "{path}");
            assert!(failure.message.contains(text), "{path}");
        }
    }
}
