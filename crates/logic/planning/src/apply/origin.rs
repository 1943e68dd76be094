//! The node that an object was applied at.
//!
//! Objects without `spread` and `placement` run there, and their containers mount the files of a project there. An apply may
//! be sent to any node, so it must not move a running service by itself: only `--here` does.

use std::collections::BTreeMap;

use smr_model::{
    Definition, ObjectKey, Spec,
    spec::{ContainersSpec, VolumeType},
};
use smr_wire::Warning;

use crate::Error;

/// The node that an object counts as applied at after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The node that received the request. No replicas move.
    Here,
    /// The node that received the request, and the replicas move there.
    MovesHere,
    /// The node it was previously applied at.
    StaysOn(u64),
}

impl Origin {
    /// Determines the origin of an object previously applied at node `stored`; 0 means the first
    /// member. `nodes` are the members.
    pub(crate) fn decide(
        definition: &Definition,
        stored: u64,
        is_moving_here: bool,
        this_node: u64,
        nodes: &BTreeMap<u64, String>,
    ) -> Self {
        let Spec::Containers(spec, _) = &definition.spec else { return Self::Here };
        let first = nodes.keys().next().copied().unwrap_or(this_node);
        let stored = if stored == 0 { first } else { stored };
        let is_lost = !nodes.contains_key(&stored);
        if stored == this_node || is_lost || !smr_scheduler::runs_where_applied(spec) {
            Self::Here
        } else if is_moving_here {
            Self::MovesHere
        } else {
            Self::StaysOn(stored)
        }
    }

    /// Rejects bind mounts of this machine's directories for an object that stays on another node.
    /// There the directories would be missing, created empty, or unrelated.
    pub(crate) fn check(
        self,
        definition: &Definition,
        mounts_here: bool,
        nodes: &BTreeMap<u64, String>,
    ) -> Result<(), Error> {
        let (Self::StaysOn(node), Spec::Containers(spec, _)) = (self, &definition.spec) else {
            return Ok(());
        };
        let Some((index, path)) = first_bind_mount(spec).filter(|_| mounts_here) else {
            return Ok(());
        };
        let message = format!(
            "`{path}` is a directory on this machine, but the object runs on {}",
            describe_node(nodes, node)
        );
        let hint = "apply the project on that machine, or use `--here` to move the object to this one without the \
            contents of its directories";
        Err(Error::invalid(&definition.key(), format!("spec.volumes[{index}]"), message, hint))
    }
}

/// Returns the first bind mount that pins replicas to their host.
fn first_bind_mount(spec: &ContainersSpec) -> Option<(usize, &str)> {
    let is_pinning = |volume: &smr_model::spec::Volume| {
        volume.kind == VolumeType::Bind && spec.is_pinned_by(volume)
    };
    let mut volumes = spec.volumes.iter().enumerate();
    volumes.find(|(_, it)| is_pinning(it)).map(|(index, it)| (index, it.host_path.as_str()))
}

/// Returns the warning that an updated object stays on its node.
pub(crate) fn stays_warning(key: &ObjectKey, node: u64, nodes: &BTreeMap<u64, String>) -> Warning {
    let message = format!(
        "`{key}` stays on {}, where it was applied; `--here` moves it",
        describe_node(nodes, node)
    );
    Warning { message }
}

fn describe_node(nodes: &BTreeMap<u64, String>, node: u64) -> String {
    nodes.get(&node).map_or_else(|| format!("node {node}"), |name| format!("node `{name}`"))
}

#[cfg(test)]
mod tests {
    use smr_model::{SourceName, parse};

    use super::*;

    fn definition(more: &str) -> Definition {
        let text = format!(
            "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: db\n  tag: '1'\n{more}"
        );
        parse(&text, &SourceName::new("test")).documents.remove(0).definition
    }

    #[test]
    fn a_change_through_another_node_moves_nothing_unless_requested() {
        let nodes = [1, 2].map(|id| (id, format!("n{id}"))).into();
        let of =
            |more: &str, stored, here| Origin::decide(&definition(more), stored, here, 2, &nodes);
        assert_eq!(of("", 1, false), Origin::StaysOn(1));
        assert_eq!(of("", 0, false), Origin::StaysOn(1), "the first member, in records of old");
        assert_eq!(of("", 1, true), Origin::MovesHere);
        assert_eq!(of("", 2, true), Origin::Here);
        assert_eq!(of("", 7, false), Origin::Here, "its node was removed");
        assert_eq!(of("  placement: {strategy: spread}\n", 1, false), Origin::Here);
    }

    #[test]
    fn local_directories_are_rejected_for_workloads_on_another_node() {
        let nodes = [(1, "n1".to_owned())].into();
        let bind =
            definition("  volumes: [{type: bind, hostPath: /srv/shop, mountPoint: /data}]\n");
        let refused = format!("{:?}", Origin::StaysOn(1).check(&bind, true, &nodes).unwrap_err());
        assert!(refused.contains("runs on node `n1`"), "{refused}");
        Origin::StaysOn(1).check(&bind, false, &nodes).unwrap();
        Origin::MovesHere.check(&bind, true, &nodes).unwrap();
        Origin::StaysOn(1).check(&definition(""), true, &nodes).unwrap();
    }
}
