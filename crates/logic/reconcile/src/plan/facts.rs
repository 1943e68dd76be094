//! Copies the details of a container into its status, without what is confidential.

use smr_model::{
    ContainerFacts, EngineSpec, MASK, Mount, MountKind, MountedPath, alias_of, spec::is_emptied,
};

use super::Replica;
use crate::{container_details::ContainerDetails, observed_container::ObservedContainer};

/// The maximum number of ports, and of mounts, in a status. A port range can have thousands, and
/// hundreds of statuses must fit into one transaction.
const MAX_ENTRIES: usize = 64;
/// The maximum size of the command in a status.
const MAX_COMMAND_BYTES: usize = 1024;

/// Copies the details of the replica's container into its status. Must be called before the status
/// is updated with the id of a new container.
pub(super) fn update_facts(replica: &mut Replica) {
    if replica.engine_down.is_some() {
        return;
    }
    let known = std::mem::take(&mut replica.status.container);
    let main = replica.main.as_ref().filter(|_| !replica.has_waiting_successor());
    let Some(container) = main.or(replica.previous.as_ref()) else { return };
    let known =
        if replica.status.container_id == container.id { known } else { ContainerFacts::default() };
    let target = replica.wanted.as_ref().and_then(|it| it.target.as_ref().ok());
    let spec = target.filter(|it| it.main_hash == container.spec_hash).map(|it| &it.rendered.main);
    let before = known.mounts.clone();
    let mut facts = facts(container, spec, known);
    for mount in facts.mounts.iter_mut().filter(|it| it.volume.is_empty()) {
        let is_wanted = target.is_some_and(|it| {
            it.rendered
                .main
                .mounts
                .iter()
                .any(|it| smr_model::is_same_path(&it.source, &mount.source))
        });
        if let Some(alias) = alias_of(&replica.locations.aliases, &mount.source) {
            alias.clone_into(&mut mount.source);
        } else if spec.is_none() && !is_wanted {
            // Only an earlier status knows whether the path of an outdated container is public.
            let shown = before.iter().find(|it| it.destination == mount.destination);
            shown.map_or(MASK, |it| it.source.as_str()).clone_into(&mut mount.source);
        }
    }
    replica.status.container = facts;
}

/// Builds the facts for a status. `spec` is the spec that the container was created from, if known.
fn facts(
    container: &ObservedContainer,
    spec: Option<&EngineSpec>,
    known: ContainerFacts,
) -> ContainerFacts {
    let details = &container.details;
    let is_running = container.is_running();
    // The exit event and a later inspection report slightly different times.
    let finished_at = known.finished_at.filter(|time| Some(*time) >= container.started_at);
    ContainerFacts {
        image_id: details.image_id.clone(),
        image_command: spec
            .and_then(|it| image_command(details, it))
            .unwrap_or(known.image_command),
        health: if is_running { details.health.to_owned() } else { String::new() },
        ports: details.ports.iter().filter(|_| is_running).take(MAX_ENTRIES).cloned().collect(),
        mounts: mounted_paths(&container.mounts),
        finished_at: finished_at.or(container.finished_at).filter(|_| container.has_exited()),
    }
}

/// Returns a mask for each word of the command line that the definition does not set, if those were
/// observed. A committed image has the arguments of its container.
fn image_command(details: &ContainerDetails, spec: &EngineSpec) -> Option<Vec<String>> {
    if details.entrypoint.is_empty() && details.command.is_empty() {
        return None;
    }
    let has_own_entrypoint = !spec.entrypoint.is_empty() && !is_emptied(&spec.entrypoint);
    let entrypoint = details.entrypoint.iter().filter(|_| spec.entrypoint.is_empty());
    let command = details.command.iter().filter(|_| spec.command.is_empty() && !has_own_entrypoint);
    let mut bytes = 0;
    let words = entrypoint.chain(command).take_while(|word| {
        bytes += word.len() + 1;
        bytes <= MAX_COMMAND_BYTES
    });
    Some(words.map(|_| MASK.to_owned()).collect())
}

fn mounted_paths(mounts: &[Mount]) -> Vec<MountedPath> {
    let path = |mount: &Mount| {
        let (volume, source) = match mount.kind {
            MountKind::Volume => (mount.source.clone(), String::new()),
            MountKind::Bind => (String::new(), mount.source.clone()),
            MountKind::Tmpfs => return None,
        };
        Some(MountedPath {
            volume,
            source,
            destination: mount.target.clone(),
            read_only: mount.read_only,
        })
    };
    let mut paths: Vec<MountedPath> = mounts.iter().filter_map(path).collect();
    paths.sort_by(|a, b| a.destination.cmp(&b.destination));
    paths.truncate(MAX_ENTRIES);
    paths
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{EngineState, PublishedPort};

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn container(entrypoint: &str, command: &str) -> ObservedContainer {
        let details = ContainerDetails {
            entrypoint: words(entrypoint),
            command: words(command),
            ports: vec![PublishedPort::default(); 1000],
            health: "healthy",
            ..ContainerDetails::default()
        };
        ObservedContainer {
            id: "c".to_owned(),
            state: EngineState::Running,
            exit_code: None,
            oom_killed: false,
            started_at: Some(Timestamp::constant(10, 0)),
            finished_at: None,
            spec_hash: String::new(),
            mounts: Vec::new(),
            details: Box::new(details),
        }
    }

    #[test]
    fn only_the_images_part_of_the_command_is_reported() {
        for (observed, defined, expected) in [
            (("init", "serve"), ("", ""), "****** ******"),
            (("init", "-p secret"), ("", "-p secret"), "******"),
            (("run secret", ""), ("run secret", ""), ""),
        ] {
            let (entrypoint, command) = (words(defined.0), words(defined.1));
            let spec = EngineSpec { entrypoint, command, ..EngineSpec::default() };
            let container = container(observed.0, observed.1);
            let first = facts(&container, Some(&spec), ContainerFacts::default());
            assert_eq!((&first.image_command, first.ports.len()), (&words(expected), MAX_ENTRIES));
            // Once the definition has changed, it is unknown which arguments it supplied.
            assert_eq!(facts(&container, None, first.clone()), first);
            assert_eq!(facts(&container, None, ContainerFacts::default()).image_command, words(""));
        }
    }

    #[test]
    fn an_exit_is_reported_once() {
        let mut container = container("", "sh");
        let exit = |container: &mut ObservedContainer, second, known| {
            (container.state, container.finished_at) =
                (EngineState::Exited, Some(Timestamp::constant(second, 0)));
            facts(container, None, known)
        };
        let first = exit(&mut container, 20, ContainerFacts::default());
        assert!(first.ports.is_empty() && first.health.is_empty());
        assert_eq!(exit(&mut container, 19, first.clone()), first);
        container.started_at = Some(Timestamp::constant(30, 0));
        assert_eq!(exit(&mut container, 40, first).finished_at, Some(Timestamp::constant(40, 0)));
    }
}
