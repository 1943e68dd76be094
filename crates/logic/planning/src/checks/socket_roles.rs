//! Keeps a mounted Docker socket from having a higher role than the user who deploys it.

use smr_model::is_scale_only;

use crate::{Actor, Error, Replacement};

/// Refuses a change to a container with an administrator's socket, unless an administrator makes
/// it: the change decides which program gets the socket. A repository counts as an operator,
/// because an operator can add one.
pub(crate) fn check_socket_roles(changes: &[Replacement<'_>], actor: &Actor) -> Result<(), Error> {
    for &Replacement { wanted, stored } in changes.iter().filter(|_| !actor.role.may_admin()) {
        if let Some(label) = wanted.socket_labels().iter().find(|it| it.value == "admin")
            && !stored.is_some_and(|it| it == wanted || is_scale_only(it, wanted))
        {
            let message = format!("`{}` may not grant the role `admin` to a container", actor.name);
            let hint = "have an administrator deploy it, or set the label to `operator`";
            return Err(Error::invalid(&wanted.key(), label.path(), message, hint));
        }
    }
    Ok(())
}
