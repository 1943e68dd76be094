//! Recognizing and removing the containers of operations, also those of an earlier process.

use std::time::Duration;

use smr_engine::{Container, ContainerEngine, Error, Role};

/// The label of all containers of an operation. Its value lists the containers to unpause.
pub(crate) const LABEL: &str = "smr.operation";
/// How long restic gets to remove its locks.
const INTERRUPT: &str =
    "kill -INT -1; for i in $(seq 50); do pidof restic || break; sleep 0.1; done";

pub(crate) fn is_helper(container: &Container) -> bool {
    container.labels.contains_key(LABEL)
        && container.ownership.as_ref().is_some_and(|owner| owner.role == Role::OneOff)
}

/// Unpauses what these containers list, and removes them.
pub(crate) async fn remove_helpers(
    engine: &dyn ContainerEngine,
    mut helpers: Vec<Container>,
) -> Result<(), Error> {
    for id in helpers
        .iter()
        .filter_map(|helper| helper.labels.get(LABEL))
        .flat_map(|it| it.split_whitespace())
    {
        engine.set_paused(id, false).await?;
    }
    // The scratch volumes go with the helper, once the container of a check has let go of them.
    helpers.sort_by_key(|helper| std::cmp::Reverse(helper.created_at));
    helpers.sort_by_key(|helper| helper.name.ends_with(".helper"));
    for helper in helpers {
        if helper.name.ends_with(".helper") && helper.is_running() {
            let command = ["sh", "-c", INTERRUPT].map(str::to_owned);
            let _ = engine.exec_check(&helper.id, &command, Duration::from_secs(10)).await;
        }
        engine.remove_with_volumes(&helper.id).await?;
    }
    Ok(())
}
