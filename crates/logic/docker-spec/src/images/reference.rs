//! Image references as Docker clients write them.

use smr_model::full_image_name;

use crate::InvalidRequest;

/// The repository for internal tags of images that have no name.
pub(super) const UNNAMED_REPOSITORY: &str = "smr.invalid/image";

/// Rejects a reference that is unsafe to put in a URL path, such as one that contains `..` or `?`.
pub fn check_reference(reference: &str) -> Result<(), InvalidRequest> {
    let is_valid = reference.len() <= 512
        && reference.starts_with(|c: char| c.is_ascii_alphanumeric())
        && reference.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@+".contains(c))
        && !reference.split('/').any(|part| matches!(part, "" | "." | ".."));
    if is_valid { Ok(()) } else { Err(InvalidRequest("invalid reference format".to_owned())) }
}

/// Returns a tag as `docker images` shows it: `web:latest` for `docker.io/library/web`.
pub fn familiar_name(reference: &str) -> String {
    let full = full_image_name(reference);
    let Some(path) = full.strip_prefix("docker.io/") else { return full };
    path.strip_prefix("library/").filter(|name| !name.contains('/')).unwrap_or(path).to_owned()
}

/// Returns a reference without its tag and digest.
pub fn repository(reference: &str) -> &str {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// Joins the parameters `repo` and `tag` of a request. Either may hold the tag or digest.
pub fn join_tag(name: &str, tag: &str) -> String {
    match tag {
        "" => name.to_owned(),
        digest if digest.contains(':') => format!("{}@{digest}", repository(name)),
        tag => format!("{}:{tag}", repository(name)),
    }
}

/// Returns whether a reference is unambiguously a tag, rather than a digest or an id prefix.
pub fn is_tag(reference: &str) -> bool {
    !reference.contains('@') && id_prefix(reference).is_none()
}

/// Returns the hex digits of a reference if it could be an image id prefix.
pub(super) fn id_prefix(reference: &str) -> Option<&str> {
    let digits = reference.strip_prefix("sha256:").unwrap_or(reference);
    let is_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    (is_hex && (1..=64).contains(&digits.len())).then_some(digits)
}

/// Returns a hidden tag that stops an engine from deleting an image, and records the image's id in
/// the cluster.
pub fn internal_name(id: &str) -> String {
    format!("{UNNAMED_REPOSITORY}:{}", id.replace(':', "-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_shortened_and_joined_as_docker_does() {
        assert_eq!(familiar_name("docker.io/library/web"), "web:latest");
        assert_eq!(familiar_name("docker.io/team/web:1"), "team/web:1");
        assert_eq!(familiar_name("r.io:5/library/web"), "r.io:5/library/web:latest");
        assert_eq!(join_tag("r.io:5/web:1", "2"), "r.io:5/web:2");
        assert_eq!(join_tag("r.io:5/web", "sha256:ab"), "r.io:5/web@sha256:ab");
        assert!(is_tag("web") && !is_tag("cafe") && !is_tag("sha256:ab") && !is_tag("a@sha256:b"));
        let id = format!("sha256:{}", "a".repeat(64));
        assert_eq!(smr_model::copied_digest(&internal_name(&id)), Some(id));
    }

    #[test]
    fn a_reference_cannot_reach_another_route() {
        assert!(check_reference("r.io:5/a/b:1@sha256:00").is_ok());
        for text in ["", "a/../../containers/b", "a?force=1", "a#b", "a b", "/a"] {
            assert!(check_reference(text).is_err(), "{text}");
        }
    }
}
