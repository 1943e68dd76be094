//! Detects a second writer of a volume that the user did not intend.
//!
//! To the cluster, a renamed database is a new object that mounts the volume of an old one, and two
//! servers on the same files corrupt them. An apply therefore stores a [`Hold`] for an object that
//! starts to write to the volume of an object that the apply omits. The node starts no container of
//! a held object, and none on a volume that a container which is being removed still writes to.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Definition, Mount, MountKind, ObjectKey, ReplicaKey, Spec,
    annotations::{DOCKER_ID, SWARM_ID, SWARM_NAME},
    spec::{ContainersSpec, Volume, VolumeSpec, VolumeType},
};

use crate::{
    objects::Objects,
    render::volume_object,
    variables::{Scope, replica_variables},
    volumes::{name, trimmed_source},
};

/// The objects that must be removed before another one starts: uids by [`hold_name`].
pub type Hold = BTreeMap<String, String>;

/// Returns how the hold of an object in `group` names another object.
pub fn hold_name(group: &str, other: &ObjectKey) -> String {
    if other.group == group {
        other.name.clone()
    } else {
        format!("{}/{}", other.group, other.name)
    }
}

/// The container label that stands for `shared: true` in a Compose or stack file.
pub const SHARED_LABEL: &str = "io.smr.shared-volumes";
pub(crate) use smr_model::STACK_LABEL;

fn is_labelled(spec: &ContainersSpec) -> bool {
    spec.labels.get(SHARED_LABEL).is_some_and(|it| it == "true")
}

fn is_socket(path: &str) -> bool {
    std::path::Path::new(path).extension().is_some_and(|it| it == "sock")
}

/// Returns whether the names of two services in different projects suggest one file. A preview such as
/// `shop-pr-7` is named after its project, and its branch may have renamed the service.
pub fn may_be_twins(one: &Definition, other: &Definition) -> bool {
    let extends =
        |long: &str, short: &str| long.strip_prefix(short).is_some_and(|it| it.starts_with('-'));
    let (one, other) = (&one.meta, &other.meta);

    one.name == other.name || extends(&one.group, &other.group) || extends(&other.group, &one.group)
}

/// The volumes and host directories that an object writes to.
pub struct Writer<'a> {
    definition: &'a Definition,
    spec: &'a ContainersSpec,
    /// The mounts by their source on the engine, as the first replica has them.
    mounts: BTreeMap<String, &'a Volume>,
    /// The mounts of data that exists outside the engine, by its host path or its place on a server.
    directories: BTreeMap<String, &'a Volume>,
}

/// Returns where the data of a volume with a `device` is, such as `/srv/db` or `10.0.0.5:/db`. Its other
/// options may have a password.
fn device_of(volume: &VolumeSpec) -> Option<String> {
    let options = &volume.driver_opts;
    let device =
        options.get("device").filter(|_| options.get("type").is_none_or(|it| it != "tmpfs"))?;
    let mut mount_options = options.get("o").into_iter().flat_map(|it| it.split(','));
    let server = mount_options.find_map(|it| it.strip_prefix("addr="));

    let device = device.trim_end_matches('/');
    Some(format!("{}{device}", server.filter(|_| device.starts_with(':')).unwrap_or_default()))
}

impl<'a> Writer<'a> {
    /// Returns `None` for an object that writes to nothing, and for a container of `docker run`.
    pub fn new(definition: &'a Definition, objects: &dyn Objects) -> Option<Self> {
        let (Spec::Containers(spec, init), meta) = (&definition.spec, &definition.meta) else {
            return None;
        };
        if meta.annotations.contains_key(DOCKER_ID) && !meta.annotations.contains_key(SWARM_ID) {
            return None;
        }
        let key = ReplicaKey::new(&meta.group, &meta.name, 1);
        let scope = Scope::new(objects, Timestamp::UNIX_EPOCH, replica_variables(&key));
        let source = |mount: &Volume| {
            let text = name(mount);
            let text = scope.text("name", text).unwrap_or_else(|_| text.to_owned());
            match mount.kind {
                VolumeType::Bind => Some(text.trim_end_matches('/').to_owned()),
                VolumeType::Volume => Some(match volume_object(&key.group, mount, &text, &scope) {
                    Some((key, spec)) => spec.name_on_engine(&key.group, &key.name),
                    None => text,
                }),
                VolumeType::Tmpfs | VolumeType::Files => None,
            }
        };
        let all = spec.volumes.iter().chain(init.iter().flat_map(|init| &init.volumes));
        let written = all.filter(|mount| !mount.read_only);
        let mounts: BTreeMap<_, _> = written.filter_map(|it| Some((source(it)?, it))).collect();

        let directory = |source: &String, mount: &Volume| match mount.kind {
            VolumeType::Bind => {
                let is_data = mount.may_hold_data() && !source.starts_with("/dev/");
                (is_data && !is_socket(source)).then(|| source.clone())
            }
            _ => device_of(volume_object(&key.group, mount, name(mount), &scope)?.1),
        };
        let directories =
            mounts.iter().filter_map(|(source, it)| Some((directory(source, it)?, *it)));
        let directories = directories.collect();

        (!mounts.is_empty()).then_some(Self { definition, spec, mounts, directories })
    }

    /// Returns whether it writes to this volume or directory.
    pub fn writes_to(&self, source: &str) -> bool {
        self.mounts.contains_key(source)
    }

    /// Returns whether it writes to this path of [`directory_of_twin`](Self::directory_of_twin).
    pub fn writes_to_directory(&self, path: &str) -> bool {
        self.directories.contains_key(path)
    }

    /// Returns whether it is a Swarm service.
    pub fn is_service(&self) -> bool {
        self.definition.meta.annotations.contains_key(SWARM_ID)
    }

    /// Returns the sources that both write to without the user having allowed it.
    pub fn conflicts<'s>(&'s self, other: &'s Self) -> impl Iterator<Item = &'s str> {
        let (one, two) = (self.spec, other.spec);
        // `stack deploy` sends each service on its own, so what it omits is unknown. Only a service
        // that runs the same process as another one looks like a rename.
        let is_candidate = !self.is_service()
            || (one.labels.contains_key(STACK_LABEL)
                && (&one.image, &one.entrypoint, &one.args, &one.envs)
                    == (&two.image, &two.entrypoint, &two.args, &two.envs));
        let is_checked = is_candidate && !is_labelled(one) && !is_labelled(two);
        self.mounts.iter().filter_map(move |(source, mount)| {
            let theirs = other.mounts.get(source).filter(|it| !it.shared && !mount.shared)?;
            // Unrelated programs share host paths all the time, such as the engine's socket.
            let is_data = mount.kind == VolumeType::Volume
                || (one.image == two.image
                    && mount.mount_point == theirs.mount_point
                    && !is_socket(source));
            (is_checked && is_data).then_some(source.as_str())
        })
    }

    /// Returns the position and path of a directory or device that both write to at the same mount point, if
    /// `other` is the same service of the same file under another project name, and sharing is not allowed.
    pub fn directory_of_twin(&self, other: &Self) -> Option<(usize, &str)> {
        // The image of a build is named after its project.
        let image = |it: &Self| {
            let prefix = format!("{}-", it.definition.meta.group);
            let image = it.spec.image.replace('_', "-");
            image.strip_prefix(&prefix).map_or_else(|| image.clone(), str::to_owned)
        };
        let is_twin = may_be_twins(self.definition, other.definition)
            && (self.spec.image == other.spec.image || image(self) == image(other));
        if !is_twin || is_labelled(self.spec) || is_labelled(other.spec) {
            return None;
        }

        self.directories.iter().find_map(|(path, mount)| {
            other.directories.get(path).filter(|it| it.mount_point == mount.mount_point)?;
            Some((self.spec.volumes.iter().position(|it| it == *mount)?, path.as_str()))
        })
    }

    /// Explains that it waits for `other`, and how to end that.
    pub fn hold_warning(&self, other: &Self, source: &str) -> String {
        let (new, old) = (self.definition.key().short(), other.definition.key().short());
        let (removal, sharing) = match other.definition.meta.annotations.get(SWARM_NAME) {
            Some(service) if self.is_service() => (
                format!("`docker service rm {service}`, or deploy with `--prune`"),
                format!("add `labels: {{{SHARED_LABEL}: \"true\"}}` to the new service"),
            ),
            _ if self.definition.meta.group != other.definition.meta.group => (
                format!("`smrctl remove {old}`"),
                format!("add `labels: {{{SHARED_LABEL}: \"true\"}}` to the new service"),
            ),
            _ => (
                format!("`smrctl remove {old}`"),
                "apply them together, or add `shared: true` to the mount".to_owned(),
            ),
        };
        format!(
            "`{new}` waits until `{old}` is removed, because both write to `{source}`; if it was renamed, run \
             {removal}; to run both, {sharing}"
        )
    }
}

/// Returns the volumes and host directories that these mounts can write to.
pub fn written_sources<'a>(mounts: impl IntoIterator<Item = &'a Mount>) -> BTreeSet<&'a str> {
    let written = mounts.into_iter().filter(|it| it.kind != MountKind::Tmpfs && !it.read_only);
    written.map(trimmed_source).collect()
}

#[cfg(test)]
mod tests {
    use smr_model::{SourceName, parse};

    use super::*;

    /// Returns the conflicts of an object with one that has the image `db` and writes to a volume, a
    /// directory and a socket.
    fn conflicts(image: &str, spec: &str, is_service: bool) -> Vec<String> {
        let id = if is_service { format!("{SWARM_ID}: a") } else { String::new() };
        let text = format!(
            "kind: volume\nmeta: {{group: g, name: data}}\n---\n\
             kind: containers\nmeta: {{group: g, name: old}}\nspec: {{image: db, tag: '1', volumes: [\
             {{type: volume, name: data, mountPoint: /a}}, {{hostPath: /srv, mountPoint: /b}}, \
             {{hostPath: /run/a.sock, mountPoint: /c}}]}}\n---\n\
             kind: containers\nmeta: {{group: g, name: new, annotations: {{{id}}}}}\n\
             spec: {{image: {image}, tag: '2', {spec}}}\n"
        );
        let parsed = parse(&text, &SourceName::new("test.yaml"));
        assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
        let all: Vec<Definition> = parsed.documents.into_iter().map(|it| it.definition).collect();
        let objects: BTreeMap<ObjectKey, Definition> = [(all[0].key(), all[0].clone())].into();
        let old = Writer::new(&all[1], &objects).unwrap();
        let Some(new) = Writer::new(&all[2], &objects) else { return Vec::new() };
        new.conflicts(&old).map(str::to_owned).collect()
    }

    #[test]
    fn a_volume_conflicts_under_either_name_unless_it_is_shared_or_only_read() {
        let check = |mount: &str| {
            conflicts("x", &format!("volumes: [{{type: volume, mountPoint: /z, {mount}}}]"), false)
        };
        assert_eq!(check("name: data"), ["g-data"]);
        assert_eq!(check("name: g-data"), ["g-data"]);
        for allowed in ["shared", "readOnly", "exactName"] {
            assert_eq!(check(&format!("name: data, {allowed}: true")), [""; 0]);
        }
    }

    #[test]
    fn a_directory_conflicts_only_for_the_same_program() {
        let mounts =
            "volumes: [{hostPath: /srv/, mountPoint: /b}, {hostPath: /run/a.sock, mountPoint: /c}]";
        assert_eq!(conflicts("db", mounts, false), ["/srv"]);
        assert_eq!(conflicts("backup", mounts, false), [""; 0]);
    }

    #[test]
    fn a_service_of_a_stack_conflicts_only_with_the_same_process() {
        let check = |label: &str, more: &str| {
            let mount = "volumes: [{type: volume, name: data, mountPoint: /a}]";
            conflicts(
                "db",
                &format!("labels: {{{STACK_LABEL}: g, {label}}}, {mount}, {more}"),
                true,
            )
        };
        assert_eq!(check("", ""), ["g-data"]);
        assert_eq!(check("", "args: [worker]"), [""; 0]);
        assert_eq!(check(&format!("{SHARED_LABEL}: 'true'"), ""), [""; 0]);
    }
}
