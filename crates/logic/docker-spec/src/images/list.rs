//! The responses of `docker images` and `docker image inspect`.

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_model::pattern::{Pattern, PatternBudget, PatternError};

use super::{Catalog, Image, catalog::MANIFEST_FIELDS, repository};
use crate::{
    ApiVersion, Filters, InvalidRequest, Query,
    resource::{flag_filter, until_filter},
};

const FILTERS: &[&str] =
    &["before", "dangling", "label", "label!", "node", "reference", "since", "until"];

/// Converts a pattern of the `reference` filter, in which `*` and `?` do not match a slash.
fn glob(pattern: &str, budget: &mut PatternBudget) -> Result<Pattern, InvalidRequest> {
    budget.glob(pattern).map_err(|error| match error {
        PatternError::Syntax { .. } => InvalidRequest("syntax error in pattern".to_owned()),
        other => InvalidRequest(format!("invalid filter 'reference': {other}")),
    })
}

impl Catalog {
    /// Returns the build time in seconds since the epoch.
    pub(super) fn created(&self, image: &Image) -> i64 {
        self.holders(image)[0].json["Created"].as_i64().unwrap_or(0)
    }

    /// Returns whether the image has no tag, either in the cluster or on any engine. An image that
    /// is still tagged on some engine is not dangling, because that engine's user may still want
    /// it.
    pub(super) fn is_dangling(&self, image: &Image) -> bool {
        image.tags.is_empty() && self.holders(image).iter().all(|it| it.tags.is_empty())
    }

    /// Returns whether the image passes the filters that listing and pruning share.
    pub(super) fn is_selected(&self, image: &Image, filters: &Filters, until: Timestamp) -> bool {
        self.created(image) < until.as_second()
            && filters.matches_labels(&self.holders(image)[0].labels())
    }

    /// Returns the rows of `GET /images/json`, newest first. `nodes` has the ids and names of the
    /// members.
    pub fn list(
        &self,
        query: &Query,
        version: ApiVersion,
        nodes: &[(u64, String)],
        now: Timestamp,
    ) -> Result<Vec<Value>, InvalidRequest> {
        let filters = query.filters(FILTERS)?;
        let (dangling, until) = (flag_filter(&filters, "dangling")?, until_filter(&filters, now)?);
        let patterns = filters.values("reference").iter().map(String::as_str);
        // Clients before API 1.41 send the pattern as `filter`.
        let patterns = patterns.chain(query.all("filter").filter(|it| !it.is_empty()));
        let mut budget = PatternBudget::default();
        let patterns: Vec<Pattern> =
            patterns.map(|it| glob(it, &mut budget)).collect::<Result<_, _>>()?;
        let is_match = |name: &&str| {
            let matches = |it: &Pattern| it.is_match(*name) || it.is_match(repository(name));
            patterns.is_empty() || patterns.iter().any(matches)
        };
        let times = |key: &str| {
            let time = |name: &String| match self.find(name)? {
                Some(image) => Ok(self.created(image)),
                None => Err(InvalidRequest(format!("No such image: {name}"))),
            };
            filters.values(key).iter().map(time).collect::<Result<Vec<_>, _>>()
        };
        let (before, since) = (times("before")?, times("since")?);
        let mut images: Vec<&Image> = self.images().iter().collect();
        images.sort_by_key(|image| std::cmp::Reverse(self.created(image)));
        let mut rows = Vec::new();
        for image in images {
            let created = self.created(image);
            let is_on = |wanted: &str| {
                let mut own = nodes.iter().filter(|(id, _)| image.nodes.contains(id));
                own.any(|(id, name)| name == wanted || id.to_string() == wanted)
            };
            let tags: Vec<&str> = image.tags.iter().map(String::as_str).filter(is_match).collect();
            let digests: Vec<&str> =
                self.repo_digests(image).into_iter().filter(is_match).collect();
            let is_listed =
                (query.flag("all") || !image.tags.is_empty() || self.is_dangling(image))
                    && (patterns.is_empty() || !tags.is_empty() || !digests.is_empty())
                    && dangling.is_none_or(|wanted| wanted == self.is_dangling(image))
                    && before.iter().all(|time| created < *time)
                    && since.iter().all(|time| created > *time)
                    && filters.matches("node", is_on)
                    && self.is_selected(image, &filters, until);
            if is_listed {
                rows.push(self.row(image, &tags, &digests, version));
            }
        }
        Ok(rows)
    }

    fn row(&self, image: &Image, tags: &[&str], digests: &[&str], version: ApiVersion) -> Value {
        let source = &self.holders(image)[0].json;
        let mut row = json!({"Id": image.id, "RepoTags": tags, "RepoDigests": digests,
            "Containers": -1, "SharedSize": -1});
        for field in ["Created", "Labels", "ParentId", "Size"] {
            row[field] = source[field].clone();
        }
        let describer = self.describers(image)[0];
        for field in MANIFEST_FIELDS.into_iter().filter(|it| !describer.json[it].is_null()) {
            row[field] = describer.json[field].clone();
        }
        describer.hide_foreign_manifests(image, &mut row);
        hide_cleared_labels(&mut row);
        if version < ApiVersion(44) {
            row["VirtualSize"] = source["Size"].clone();
        }
        if version < ApiVersion(43) && tags.is_empty() && digests.is_empty() {
            (row["RepoTags"], row["RepoDigests"]) =
                (json!(["<none>:<none>"]), json!(["<none>@<none>"]));
        }
        row
    }

    /// Rewrites an engine's `inspect` response with the image's cluster-wide id, tags and digests.
    pub fn inspection(&self, image: &Image, mut json: Value) -> Value {
        if !json.is_object() {
            return json;
        }
        json["Id"] = json!(image.id);
        json["RepoTags"] = json!(image.tags);
        json["RepoDigests"] = json!(self.repo_digests(image));
        for field in ["Config", "ContainerConfig"] {
            let Some(config) = json.get_mut(field) else { continue };
            hide_cleared_labels(config);
        }
        json
    }

    /// Rewrites an engine's `history` response with cluster-wide ids and tags.
    pub fn history(&self, image: &Image, mut steps: Value) -> Value {
        for (index, step) in steps.as_array_mut().into_iter().flatten().enumerate() {
            let id = step["Id"].as_str().unwrap_or_default();
            let parent = || self.images().iter().find(|other| self.has_digest(other, id));
            let known = if index == 0 { Some(image) } else { parent() };
            if let (Some(known), true) = (known, step.is_object()) {
                step["Id"] = json!(known.id);
                step["Tags"] = json!(Some(&known.tags).filter(|tags| !tags.is_empty()));
            }
        }
        steps
    }
}

/// Returns whether a label marks a container as managed by the cluster.
pub(super) fn is_ownership_label(name: &str) -> bool {
    name == "managed" || name.starts_with("smr.")
}

/// Removes ownership labels with empty values. A commit cannot delete the cluster's labels, so it
/// sets them to the empty string instead.
fn hide_cleared_labels(holder: &mut Value) {
    if let Some(labels) = holder.get_mut("Labels").and_then(Value::as_object_mut) {
        labels.retain(|name, value| !(is_ownership_label(name) && value == ""));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::{
        catalog::tests::{catalog, id, on},
        internal_name,
    };

    fn example() -> Catalog {
        let images = [
            on(1, 'a', &["web:1", "r.io/team/web:1"]),
            on(2, 'b', &["web:1"]),
            on(2, 'c', &["db:1"]),
            on(1, 'd', &[&internal_name(&id('d'))]),
        ];
        catalog(&images, &[("web:1", 'a')])
    }

    fn listed(query: &Query) -> Result<Vec<String>, InvalidRequest> {
        let nodes = [(1, "one".to_owned()), (2, "two".to_owned())];
        let rows = example().list(query, ApiVersion::CURRENT, &nodes, Timestamp::UNIX_EPOCH)?;
        let text =
            |row: &Value| format!("{} {}", &row["Id"].as_str().unwrap()[7..8], row["RepoTags"]);
        Ok(rows.iter().map(|row| text(row).replace(['"', '[', ']'], "")).collect())
    }

    #[test]
    fn filters_select_images_and_their_tags() {
        let filtered = |key: &str, value: &str| {
            listed(&Query::default().with("filters", json!({ key: [value] }).to_string()))
        };
        assert_eq!(listed(&Query::default()).unwrap(), ["d ", "c db:1", "a r.io/team/web:1,web:1"]);
        assert_eq!(listed(&Query::parse("all=1")).unwrap()[2], "b ", "it has lost its tag");
        for (key, value, expected) in [
            ("reference", "w*", "a web:1"),
            ("reference", "r.io/*/web:[0-9]", "a r.io/team/web:1"),
            ("dangling", "true", "d "),
            ("node", "two", "c db:1"),
            ("label", "digit=c", "c db:1"),
            ("since", "db:1", "d "),
            ("before", "db:1", "a r.io/team/web:1,web:1"),
            ("until", "98", "a r.io/team/web:1,web:1"),
        ] {
            assert_eq!(filtered(key, value).unwrap(), [expected], "{key}={value}");
        }
        for (key, value) in [("dangling", "maybe"), ("reference", "["), ("since", "absent")] {
            assert!(filtered(key, value).is_err(), "{key}={value}");
        }
    }

    #[test]
    fn manifests_do_not_depend_on_which_nodes_have_fetched_an_image() {
        let pulled = format!("web@{}", id('d'));
        let (classic, mut containerd) = (on(1, 'a', &[&pulled]), on(2, 'd', &[&pulled]));
        containerd.json["Manifests"] = json!([{"ID": id('e')}]);
        let manifests = |images: &[crate::images::EngineImage], recorded| {
            let (catalog, query) = (catalog(images, &[("web:1", recorded)]), Query::default());
            let rows = catalog.list(&query, ApiVersion::CURRENT, &[], Timestamp::UNIX_EPOCH);
            rows.unwrap()[0]["Manifests"].clone()
        };
        let both = [classic, containerd];
        assert_eq!(manifests(&both, 'd'), both[1].json["Manifests"]);
        assert_eq!(manifests(&both, 'a'), Value::Null);
        let copy = crate::images::EngineImage {
            internal_tags: vec![internal_name(&id('a'))],
            ..both[1].clone()
        };
        assert_eq!(manifests(&[copy], 'a'), Value::Null);
    }

    #[test]
    fn a_viewer_sees_no_values_of_variables() {
        let catalog = example();
        let config = json!({"Env": ["KEY=hunter2"], "Labels": {"smr.node": "", "own": ""}});
        let json = json!({"Config": config, "ContainerConfig": config});
        let mut shown = catalog.inspection(&catalog.images()[0], json);
        assert_eq!(shown["Config"], json!({"Env": ["KEY=hunter2"], "Labels": {"own": ""}}));
        crate::show::mask_for_viewer(&mut shown);
        assert!(!shown.to_string().contains("hunter2"));
    }
}
