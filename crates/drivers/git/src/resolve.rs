//! Resolution of a revision against the refs that a server advertises.

use crate::Error;

/// Maximum number of branches listed in the error for an unknown revision.
const MAX_LISTED_BRANCHES: usize = 5;

/// An advertised ref.
#[derive(Debug, Clone)]
pub(crate) struct AdvertisedRef {
    pub(crate) name: String,
    pub(crate) id: String,
    /// The target of a symbolic ref such as `HEAD`.
    pub(crate) target: Option<String>,
}

/// The target of a fetch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FetchTarget {
    /// A named ref.
    Named { name: String, id: String, branch: Option<String> },
    /// A full or abbreviated commit ID.
    Commit(String),
}

/// Resolves `revision` as a branch, then a tag, then a commit ID. Empty means the default branch.
pub(crate) fn resolve(
    heads: &[AdvertisedRef],
    revision: &str,
    address: &str,
) -> Result<FetchTarget, Error> {
    if heads.is_empty() {
        return Err(Error::Empty { address: address.to_owned() });
    }
    let revision = revision.trim();
    let find = |name: &str| heads.iter().find(|head| head.name == name);
    let to_target = |head: &AdvertisedRef| {
        let target = head.target.as_deref().unwrap_or(&head.name);
        let branch = target.strip_prefix("refs/heads/").map(str::to_owned);
        // Older servers do not advertise the target of `HEAD`: pick a branch with the same commit.
        let matching_branch = || {
            let has_same_commit =
                |it: &&AdvertisedRef| it.id == head.id && it.name.starts_with("refs/heads/");
            heads.iter().find(has_same_commit).map(|it| it.name["refs/heads/".len()..].to_owned())
        };
        let branch = branch.or_else(|| (head.name == "HEAD").then(matching_branch).flatten());
        FetchTarget::Named { name: head.name.clone(), id: head.id.clone(), branch }
    };
    let is_own = revision.is_empty() || revision == "HEAD";
    let names = if is_own {
        vec!["HEAD".to_owned()]
    } else if revision.starts_with("refs/") {
        vec![revision.to_owned()]
    } else {
        vec![format!("refs/heads/{revision}"), format!("refs/tags/{revision}")]
    };
    if let Some(head) = names.iter().find_map(|name| find(name)) {
        return Ok(to_target(head));
    }
    let is_id =
        (7..=40).contains(&revision.len()) && revision.chars().all(|c| c.is_ascii_hexdigit());
    if is_id {
        return Ok(FetchTarget::Commit(revision.to_ascii_lowercase()));
    }
    let branches: Vec<String> = heads
        .iter()
        .filter_map(|head| head.name.strip_prefix("refs/heads/"))
        .map(|name| format!("`{name}`"))
        .collect();
    let more = branches.len().saturating_sub(MAX_LISTED_BRANCHES);
    let mut known =
        branches.iter().take(MAX_LISTED_BRANCHES).cloned().collect::<Vec<_>>().join(", ");
    if more > 0 {
        known.push_str(&format!(" and {more} more"));
    }
    let revision = if is_own { "HEAD".to_owned() } else { revision.to_owned() };
    Err(Error::NoRevision { address: address.to_owned(), revision, known })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(name: &str, id: &str, target: Option<&str>) -> AdvertisedRef {
        AdvertisedRef {
            name: name.to_owned(),
            id: id.repeat(40),
            target: target.map(str::to_owned),
        }
    }

    #[test]
    fn branches_come_before_tags_and_tags_before_commits() {
        let heads = [
            head("HEAD", "a", Some("refs/heads/main")),
            head("refs/heads/main", "a", None),
            head("refs/heads/v1", "b", None),
            head("refs/tags/v1", "c", None),
            head("refs/tags/v2", "d", None),
        ];
        let found = |revision: &str| match resolve(&heads, revision, "x") {
            Ok(FetchTarget::Named { name, branch, .. }) => {
                format!("{name} {}", branch.unwrap_or_default())
            }
            Ok(FetchTarget::Commit(id)) => format!("commit {id}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(found(""), "HEAD main");
        assert_eq!(found("main"), "refs/heads/main main");
        assert_eq!(found("v1"), "refs/heads/v1 v1");
        assert_eq!(found("v2"), "refs/tags/v2 ");
        assert_eq!(found("refs/tags/v1"), "refs/tags/v1 ");
        assert_eq!(found("ABCDEF1"), "commit abcdef1");
        assert_eq!(found("dev"), "`x` has no branch, tag or commit `dev`; it has `main`, `v1`");
        assert!(matches!(resolve(&[], "", "x"), Err(Error::Empty { .. })));
    }
}
