//! What a release of a Compose project changes, as `up`, `apply` and `rollback` show it. Pure.

use smr_model::{Kind, vocabulary};
use smr_wire::{AppliedRelease, ApplyAction, ApplyResult, ChangeSubject, ChangedService};

/// A longer line continues on the next one.
const WIDTH: usize = 80;
/// More unchanged services than this are only counted.
const MAX_UNCHANGED: usize = 5;

/// The release of one project.
pub(crate) struct Plan<'a> {
    /// The name of the context.
    pub(crate) cluster: &'a str,
    pub(crate) release: &'a AppliedRelease,
    /// These and `objects` may include those of other projects.
    pub(crate) services: &'a [ChangedService],
    pub(crate) objects: &'a [ApplyResult],
    pub(crate) is_dry_run: bool,
}

/// A name, what changes, and how.
type Row = (String, String, String);

impl Plan<'_> {
    pub(crate) fn lines(&self) -> Vec<String> {
        let AppliedRelease { group, number, restores, .. } = self.release;
        let (services, objects) = (self.changed_services(), self.changed_objects());

        let mut title = match restores {
            _ if services.is_empty() && objects.is_empty() => "no changes".to_owned(),
            _ if services.is_empty() => "no service is replaced".to_owned(),
            None => format!("release {number}"),
            Some(0) => format!("release {number}, a rollback"),
            Some(earlier) => format!("release {number}, a rollback to release {earlier}"),
        };
        if self.is_dry_run {
            title += " (dry run)";
        }

        let mut rows = [services, objects].concat();
        if !rows.is_empty() {
            rows.extend(self.unchanged_services());
        }
        let mut lines = vec![format!("{group} on {}: {title}", self.cluster)];
        if !rows.is_empty() {
            lines.extend([vec![String::new()], align(&rows), vec![String::new()]].concat());
        }
        lines
    }

    fn changed_services(&self) -> Vec<Row> {
        let own = self.services.iter().filter(|it| it.key.group == self.release.group);
        let row = |service: &ChangedService| {
            let name = &service.key.name;
            match &service.changes[..] {
                _ if self.release.steps.contains(name) && self.release.restores.is_some() => None,
                _ if self.release.steps.contains(name) => {
                    Some((vocabulary::step(name), "runs".to_owned(), String::new()))
                }
                [only] if only.subject == ChangeSubject::Service => {
                    let is_new = only.op == smr_model::ChangeOp::Add;
                    let change = if is_new { "new" } else { "removed" };
                    let is_later = self.release.orphans.contains(&service.key);
                    let how = if is_later { "once the release is ready" } else { &service.rollout };
                    Some((name.clone(), change.to_owned(), how.to_owned()))
                }
                _ => Some((name.clone(), service.summary(), service.rollout.clone())),
            }
        };
        let mut rows: Vec<Row> = own.filter_map(row).collect();

        // A node of 0.6 names no changes.
        let is_unnamed = |it: &&ApplyResult| {
            it.action != ApplyAction::Unchanged && self.services.iter().all(|own| own.key != it.key)
        };
        let unnamed = self.own_objects(true).filter(is_unnamed);
        rows.extend(unnamed.map(|it| (it.key.name.clone(), "changed".to_owned(), String::new())));
        rows
    }

    /// Returns the other changes that no service's line implies.
    fn changed_objects(&self) -> Vec<Row> {
        let row = |ApplyResult { key, action, .. }: &ApplyResult| {
            let mut changes = self.services.iter().flat_map(|it| &it.changes);
            let change = match action {
                ApplyAction::Updated if changes.all(|it| it.name != key.to_string()) => "changed",
                // An empty volume beside existing data is often a renamed one.
                ApplyAction::Created if key.kind == Kind::Volume && self.release.number > 1 => {
                    "new"
                }
                _ => return None,
            };
            let noun =
                if key.kind == Kind::Resource { "files".to_owned() } else { key.kind.to_string() };
            Some((format!("{noun} {}", key.name), change.to_owned(), String::new()))
        };
        let directories = self.release.empty_directories.iter();
        let directories =
            directories.map(|path| (path.clone(), "new volume, empty".to_owned(), String::new()));
        self.own_objects(false).filter_map(row).chain(directories).collect()
    }

    fn unchanged_services(&self) -> Vec<Row> {
        let names: Vec<String> = (self.own_objects(true))
            .filter(|it| it.action == ApplyAction::Unchanged)
            .filter(|it| self.services.iter().all(|own| own.key != it.key))
            .map(|it| it.key.name.clone())
            .filter(|name| !self.release.steps.contains(name))
            .collect();
        let names = if names.len() > MAX_UNCHANGED {
            vec![format!("{} others", names.len())]
        } else {
            names
        };
        names.into_iter().map(|name| (name, "unchanged".to_owned(), String::new())).collect()
    }

    fn own_objects(&self, are_services: bool) -> impl Iterator<Item = &ApplyResult> {
        self.objects.iter().filter(move |ApplyResult { key, .. }| {
            key.group == self.release.group && (key.kind == Kind::Containers) == are_services
        })
    }
}

fn align(rows: &[Row]) -> Vec<String> {
    let width = rows.iter().map(|(name, ..)| name.chars().count()).max().unwrap_or_default();
    let mut lines = Vec::new();

    for (name, change, how) in rows {
        let line = format!("  {name:width$}  {change}");
        match format!("{line}; {how}") {
            _ if how.is_empty() => lines.push(line),
            whole if whole.chars().count() <= WIDTH => lines.push(whole),
            _ => lines.extend([line, format!("  {:width$}  {how}", "")]),
        }
    }
    lines
}

/// Puts a message of the cluster into the words of these projects.
pub(crate) fn reword(message: &str, releases: &[AppliedRelease]) -> String {
    releases.iter().fold(message.to_owned(), |text, AppliedRelease { group, steps, .. }| {
        vocabulary::describe_steps(&vocabulary::shorten_keys(&text, group), group, steps)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::ObjectKey;

    use super::*;

    fn lines(release: serde_json::Value, changed: &[(&str, serde_json::Value, &str)]) -> String {
        let key = |name: &str| ObjectKey::new(Kind::Containers, "shop", name);
        let services: Vec<ChangedService> = (changed.iter())
            .map(|(name, changes, how)| json!({"key": key(name), "changes": changes, "rollout": how}))
            .map(|it| serde_json::from_value(it).unwrap())
            .collect();
        let db = ApplyResult {
            key: key("db"),
            action: ApplyAction::Unchanged,
            generation: 1,
            changes: Vec::new(),
        };
        let release = &serde_json::from_value(release).unwrap();
        let (cluster, services) = ("production", &services[..]);
        Plan { cluster, release, services, objects: &[db], is_dry_run: false }.lines().join("\n")
    }

    #[test]
    fn a_plan_names_the_cluster_the_release_and_each_change() {
        let changes = json!([
            {"subject": "image", "op": "replace"},
            {"subject": "variable", "name": "MAIL_HOST", "op": "replace"},
        ]);
        let changed = [
            ("web-pre-1", changes.clone(), ""),
            ("web", changes.clone(), "2 replicas, one at a time"),
            ("worker", changes, "stops first, because it writes to /uploads"),
        ];
        assert_eq!(
            lines(json!({"group": "shop", "number": 8, "steps": ["web-pre-1"]}), &changed),
            "shop on production: release 8

  step of web  runs
  web          new image, variable MAIL_HOST; 2 replicas, one at a time
  worker       new image, variable MAIL_HOST
               stops first, because it writes to /uploads
  db           unchanged
"
        );
    }

    #[test]
    fn an_unchanged_project_takes_one_line_and_a_rollback_names_its_target() {
        assert_eq!(
            lines(json!({"group": "shop", "number": 8}), &[]),
            "shop on production: no changes"
        );

        let changed = [("web", json!([{"subject": "image", "op": "replace"}]), "")];
        let text = lines(json!({"group": "shop", "number": 9, "restores": 7}), &changed);
        assert!(
            text.starts_with("shop on production: release 9, a rollback to release 7\n"),
            "{text}"
        );
    }
}
