//! Matches the mounts of an old container with those of its service, by their paths in the container.

use smr_compose::{escape_template, service_object_name};
use smr_model::{
    DirectoryMount, DirectorySource, Neighbour, NeighbourMount, is_anonymous_volume, is_same_path,
    is_system_path,
    spec::{Volume, VolumeType},
};

use super::{ComposeProject, MATCH_FIRST, Replacement, service_of};
use crate::{Plan, Refusal, kept::is_converted_anonymous};

/// What the file makes of an old mount.
enum Counterpart<'a> {
    /// The same volume or path.
    Same,
    /// Nothing, or an anonymous volume, where the old container has an anonymous one.
    Anonymous,
    /// A relative directory or writable file, which may mean something else on the machine that has the file.
    Directory(&'a DirectoryMount),
    /// A copy of a file from that machine.
    Copy,
    /// Other data, or none.
    Different,
}

impl<'a> ComposeProject<'a> {
    pub(super) fn match_mounts(self, replacement: &Replacement<'_>, plan: &mut Plan) {
        let Replacement { old, object, spec, has_siblings } = replacement;

        for mount in old.mounts.iter().filter(|it| !is_system_path(&it.source, it.read_only)) {
            let NeighbourMount { source, target, .. } = mount;
            let node = self.node.node_id;

            let outcome = match self.counterpart(replacement, mount) {
                Counterpart::Same if mount.is_volume() => {
                    plan.record.volume_nodes.insert(source.clone(), node);

                    // The override file of an earlier hand-back names it, and a laptop lacks that file.
                    if is_anonymous_volume(source) && !has_siblings && !mount.read_only {
                        let kept =
                            plan.record.kept.services.entry((*object).to_owned()).or_default();
                        kept.anonymous_volumes.insert(target.clone(), source.clone());
                    }
                    format!("keeps the volume `{source}`")
                }
                Counterpart::Same => format!("keeps {source}"),
                Counterpart::Anonymous if *has_siblings => {
                    plan.refusals.push(Refusal::new(
                        format!("each container of `{object}` has its own anonymous volume at `{target}`"),
                        "scale the service to 1, or mount a named volume or a tmpfs there, with Compose first",
                    ));
                    continue;
                }
                Counterpart::Anonymous => {
                    let kept = plan.record.kept.services.entry((*object).to_owned()).or_default();
                    kept.anonymous_volumes.insert(target.clone(), source.clone());
                    format!("keeps the anonymous volume {}", &source[..12])
                }
                Counterpart::Directory(directory) => {
                    keep_directory(directory, source, node, plan);
                    format!("keeps {source}")
                }
                Counterpart::Copy if mount.read_only => {
                    format!("gets a copy of this machine's file, in place of {source}")
                }
                Counterpart::Different if mount.read_only => format!("no longer has `{source}`"),
                Counterpart::Copy | Counterpart::Different => {
                    let message = format!(
                        "`{object}` writes to `{source}` at `{target}`, which the file does not mount there"
                    );
                    plan.refusals.push(Refusal::new(message, MATCH_FIRST));
                    continue;
                }
            };
            plan.lines.push(format!("{object}: {target} {outcome}"));

            // The replica would wait for this neighbour, but only once the site is down.
            let (group, image) = (&plan.record.name, spec.image_reference());
            let writer =
                self.others().find(|it| mount.is_data() && it.blocks_writer(group, &image, source));
            plan.refusals.extend(writer.map(|other| {
                Refusal::new(
                    format!("{other} writes to `{source}` too"),
                    "stop it during the take-over",
                )
            }));
        }
    }

    /// Keeps the anonymous volumes of a stopped container, whose service a later apply may start with `--profile`.
    pub(super) fn keep_for_later(self, old: &Neighbour, plan: &mut Plan) {
        let service = service_of(old);
        if service.is_empty()
            || self.containers().filter(|it| service_of(it) == service).count() > 1
        {
            return;
        }

        let object = service_object_name(&plan.record.name, service);
        for mount in old.mounts.iter().filter(|mount| is_anonymous_volume(&mount.source)) {
            let kept = plan.record.kept.services.entry(object.clone()).or_default();
            kept.anonymous_volumes.insert(mount.target.clone(), mount.source.clone());
        }
    }

    fn counterpart(self, replacement: &Replacement<'_>, old: &NeighbourMount) -> Counterpart<'a> {
        let Replacement { object, spec, .. } = replacement;
        let is_here = |path: &str| is_same_path(path, &old.target);

        let directory =
            self.directories.iter().find(|it| it.service == *object && is_here(&it.mount_point));
        if let Some(directory) = directory {
            return if old.is_volume() {
                Counterpart::Different
            } else {
                Counterpart::Directory(directory)
            };
        }

        let is_original = |path: &str| is_same_path(path, &escape_template(&old.source));
        if let Some(file) = spec.resources.iter().find(|it| is_here(&it.mount_point)) {
            return match file {
                _ if old.is_volume() => Counterpart::Different,
                file if is_original(&file.host_path) => Counterpart::Same,
                _ => Counterpart::Copy,
            };
        }

        let declared = spec.volumes.iter().find(|it| is_here(&it.mount_point));
        let has_tmpfs = spec.tmpfs.keys().any(|path| is_here(path));
        let is_left_open =
            |mount: &Volume| is_converted_anonymous(mount, |it| self.engine_name(it).is_some());

        match declared {
            _ if is_anonymous_volume(&old.source)
                && !has_tmpfs
                && declared.is_none_or(is_left_open) =>
            {
                Counterpart::Anonymous
            }
            Some(mount) if mount.kind == VolumeType::Bind && is_original(&mount.host_path) => {
                Counterpart::Same
            }
            Some(mount) if mount.kind == VolumeType::Volume => {
                let of_object = self.engine_name(&mount.name).filter(|_| !mount.exact_name);
                let is_same = of_object.as_ref().unwrap_or(&mount.name) == &old.source;
                if is_same { Counterpart::Same } else { Counterpart::Different }
            }
            _ => Counterpart::Different,
        }
    }
}

fn keep_directory(directory: &DirectoryMount, path: &str, node: u64, plan: &mut Plan) {
    let source = DirectorySource::Host { node, path: escape_template(path) };
    let earlier = plan.record.kept.directories.insert(directory.path.clone(), source.clone());

    if earlier.is_some_and(|earlier| earlier != source) {
        let message = format!(
            "the running containers have different directories for `{}`",
            directory.written
        );
        plan.refusals.push(Refusal::new(message, MATCH_FIRST));
    }
}
