//! Passes the top-level `x-backup` and `x-standby` on to the services that have data.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde_json::{Value, json};
use smr_model::{MOVABLE_LABEL, VolumeScope, is_same_path, paths_in_label};

use super::objects::volume_scope;
use crate::{
    collection::RawValue, location::Located, model::Project, mount::Mount, reader::Read as _,
    report::Report, service::Service,
};

/// The services that inherit the project's settings.
#[derive(Default)]
pub(super) struct Heirs<'p> {
    backup: Option<&'p Located<RawValue>>,
    standby: Option<&'p Located<RawValue>>,
    /// The services that save data, each with the mount points that it leaves to an earlier writer.
    savers: BTreeMap<&'p str, Vec<&'p str>>,
    /// The others that may write to a single mounted file, each with the mount points of its volumes.
    file_savers: BTreeMap<&'p str, Vec<&'p str>>,
    /// The services whose data is on one node.
    pinned: BTreeSet<&'p str>,
}

/// What makes two mounts the same data.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Source<'p> {
    Volume(&'p str),
    Path(&'p Path),
    /// The service and the mount point of an anonymous volume.
    Anonymous(&'p str, &'p str),
}

impl<'p> Heirs<'p> {
    /// `steps` has the jobs of `pre_start`, `awaited` the services that others wait for to complete,
    /// `is_data` judges a mounted path, and `is_file` says whether that is a file of the project.
    pub(super) fn new(
        project: &'p Project,
        steps: &BTreeMap<String, &str>,
        awaited: &BTreeSet<String>,
        is_data: &dyn Fn(&Mount) -> bool,
        is_file: &dyn Fn(&Mount) -> bool,
        report: &mut Report,
    ) -> Self {
        let mut heirs = Self {
            backup: checked("x-backup", project.backup.as_ref(), report),
            standby: checked("x-standby", project.standby.as_ref(), report),
            ..Self::default()
        };
        let all = [heirs.backup, heirs.standby];
        if all.iter().all(Option::is_none) {
            return heirs;
        }

        // A service with its own settings knows best how to save a volume, and a job cannot check it.
        let mut services: Vec<_> =
            project.services.entries.iter().filter(|it| !steps.contains_key(it.0)).collect();
        services.sort_by_key(|(name, service)| {
            (!has_own_backup(service), service.x_schedule.is_some() || awaited.contains(*name))
        });

        let weight: usize = all.iter().flatten().map(|it| it.weight()).sum();
        let mut saved: BTreeSet<Source<'p>> = BTreeSet::new();
        for (name, service) in services {
            if !report.charge(&service.location, weight) {
                break;
            }

            let written = written_data(name, service, is_data);
            if !is_global(service) && written.iter().any(|(source, _)| pins(project, source)) {
                heirs.pinned.insert(name.as_str());
            }
            if service.x_backup.as_ref().is_some_and(|it| is_off(it)) {
                continue;
            }

            // A volume that is mounted twice must not count as another service's.
            let (left, own): (Vec<_>, Vec<_>) = written
                .into_iter()
                .filter(|it| !excludes(heirs.backup, service, it.1))
                .partition(|(source, _)| saved.contains(source));
            if !own.is_empty() {
                // Leaving out a path would leave out the volumes below it too.
                let is_apart =
                    |path: &&str| !own.iter().any(|it| Path::new(it.1).starts_with(path));
                let left = left.into_iter().map(|it| it.1).filter(is_apart);
                heirs.savers.insert(name.as_str(), left.collect());
            } else if has_writable_file(service, is_file) {
                heirs.file_savers.insert(name.as_str(), left.iter().map(|it| it.1).collect());
            }
            saved.extend(own.into_iter().map(|it| it.0));
        }

        // `failoverAfter` needs the consent of every writer of a volume.
        for (name, service) in
            project.services.entries.iter().filter(|it| !steps.contains_key(it.0))
        {
            let mut lenders = service.volumes_from.iter().flat_map(|it| &it.0);
            if lenders.any(|it| heirs.pinned.contains(it.trim_end_matches(":rw"))) {
                heirs.pinned.insert(name.as_str());
            }
        }
        heirs
    }

    /// Returns a service's `x-backup`, with what it inherits.
    pub(super) fn backup(&self, name: &str, service: &Service) -> Option<Located<RawValue>> {
        if let Some(own) = &service.x_backup {
            return Some(overridden(self.backup, own));
        }
        if has_label(service, BACKUP_LABELS) {
            return None;
        }

        let mut backup = self.backup?.clone();
        let left = self.savers.get(name).or(self.file_savers.get(name))?;
        if self.file_savers.contains_key(name) {
            remove_commands(&mut backup.value.0);
        }
        if !left.is_empty()
            && let Some(fields) = backup.value.0.as_object_mut()
            && let Value::Array(exclude) = fields.entry("exclude").or_insert_with(|| json!([]))
        {
            exclude.extend(left.iter().map(|path| json!(path)));
        }
        Some(backup)
    }

    /// Returns a service's `x-standby`, with what it inherits.
    pub(super) fn standby(&self, name: &str, service: &Service) -> Option<Located<RawValue>> {
        let Some(project) = self.standby else { return service.x_standby.clone() };
        let mut standby = match &service.x_standby {
            Some(own) => overridden(Some(project), own),
            None if self.pinned.contains(name) && !has_label(service, STANDBY_LABELS) => {
                project.clone()
            }
            None => return None,
        };

        // One copy has one node and one interval.
        let is_alike = ["node", "every"].iter().all(|it| standby.0.get(it) == project.0.get(it));
        if is_alike && let Some(fields) = standby.value.0.as_object_mut() {
            fields.entry("together").or_insert(Value::Bool(true));
        }
        Some(standby)
    }
}

const BACKUP_LABELS: &str = "io.smr.backup.";
const STANDBY_LABELS: &str = "io.smr.standby.";

/// Returns whether `x-backup` or `x-standby` asks for none.
pub(super) fn is_off(settings: &RawValue) -> bool {
    settings.0.as_str() == Some("off") || settings.0.as_bool() == Some(false)
}

/// Returns the top-level settings, unless they are `off` or no mapping. Their fields are validated with
/// the definitions.
fn checked<'p>(
    key: &str,
    settings: Option<&'p Located<RawValue>>,
    report: &mut Report,
) -> Option<&'p Located<RawValue>> {
    let settings = settings.filter(|it| !is_off(it))?;
    if !settings.0.is_object() {
        let hint = "write the fields that the services inherit, or `off`";
        report.error(&settings.location, key, "expected a mapping", hint);
        return None;
    }
    Some(settings)
}

/// Adds the project's fields that a service does not have. An empty field removes the project's.
fn overridden(project: Option<&Located<RawValue>>, own: &Located<RawValue>) -> Located<RawValue> {
    let (Some(inherited), Some(written)) =
        (project.and_then(|it| it.0.as_object()), own.0.as_object())
    else {
        return own.clone();
    };

    let mut fields = inherited.clone();
    fields.extend(written.clone());
    fields.retain(|_, value| !value.is_null());
    own.with(RawValue(Value::Object(fields)))
}

/// The project's commands are meant for its databases, and no file is worth a stop.
fn remove_commands(backup: &mut Value) {
    let Some(fields) = backup.as_object_mut() else { return };
    fields.retain(|field, value| match field.as_str() {
        "mode" => value == "live",
        "dump" | "load" | "before" | "after" => false,
        _ => true,
    });
    if let Some(Value::Object(check)) = fields.get_mut("check") {
        check.retain(|field, _| field == "schedule");
    }
}

/// Each run of a scheduled job starts from the project's version.
fn has_writable_file(service: &Service, is_file: &dyn Fn(&Mount) -> bool) -> bool {
    let mut mounts = service.volumes.iter().flat_map(|it| &it.0);
    service.x_schedule.is_none()
        && mounts.any(|it| it.kind() == "bind" && !it.is_read_only() && is_file(&it.value))
}

fn labels(service: &Service) -> impl Iterator<Item = (&str, &str)> {
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    let all = service.labels.iter().chain(deployed).flat_map(|it| it.0.with_values());
    all.map(|(name, label)| (name, label.value))
}

fn has_label(service: &Service, prefix: &str) -> bool {
    labels(service).any(|(name, _)| name.starts_with(prefix))
}

fn has_own_backup(service: &Service) -> bool {
    service.x_backup.is_some() || has_label(service, BACKUP_LABELS)
}

/// Returns whether a service's backup leaves out a whole mount, by its own `exclude` or the project's.
fn excludes(project: Option<&Located<RawValue>>, service: &Service, mount_point: &str) -> bool {
    let patterns = service.x_backup.iter().chain(project).find_map(|it| it.0.get("exclude"));
    let patterns = patterns.and_then(Value::as_array);
    let mut paths = patterns.into_iter().flatten().filter_map(Value::as_str);
    paths.any(|path| path.starts_with('/') && Path::new(mount_point).starts_with(path))
}

fn is_global(service: &Service) -> bool {
    let mode = service.deploy.as_ref().and_then(|it| it.mode.as_ref());
    mode.is_some_and(|it| it.starts_with("global"))
}

fn pins(project: &Project, source: &Source<'_>) -> bool {
    let Source::Volume(key) = source else { return true };
    project.volumes.get(key).is_none_or(|it| volume_scope(it) != VolumeScope::Shared)
}

/// Returns the data that a service writes to, with its mount points. `io.smr.movable` declares data disposable.
fn written_data<'p>(
    name: &'p str,
    service: &'p Service,
    is_data: &dyn Fn(&Mount) -> bool,
) -> Vec<(Source<'p>, &'p str)> {
    let is_movable = |target: &str| {
        let lists = labels(service).filter(|it| it.0 == MOVABLE_LABEL);
        lists.flat_map(|it| paths_in_label(it.1)).any(|path| is_same_path(path, target))
    };

    let mut written = Vec::new();
    for mount in service.volumes.iter().flat_map(|it| &it.0) {
        let target = mount.target();
        let source = match (mount.kind(), mount.path()) {
            _ if mount.is_read_only() || is_movable(target) => continue,
            ("volume", _) => {
                mount.volume_name().map_or(Source::Anonymous(name, target), Source::Volume)
            }
            ("bind", Some(path)) if is_data(&mount.value) => Source::Path(&path.path),
            _ => continue,
        };
        written.push((source, target));
    }
    written
}
