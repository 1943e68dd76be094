//! Gives the login user access to Docker and to the cluster.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{Result, command, node, protocol::Plan, report::Report};

fn is_in_group(user: &str) -> Result<bool> {
    Ok(command::run(&["id", "-Gn", user])?.split(' ').any(|group| group == "docker"))
}

fn login_user(plan: &Plan) -> Option<&str> {
    Some(plan.user.as_str()).filter(|user| !matches!(*user, "" | "root"))
}

pub(crate) fn add_to_group(plan: &Plan, report: &mut Report) -> Result {
    let Some(user) = login_user(plan).filter(|_| plan.docker_group) else { return Ok(()) };
    if !is_in_group(user)? {
        report.change(&format!("adding {user} to the group docker, from the next login on"));
        // A failure is only a note: the node works without the group membership, and `usermod`
        // cannot change users from a directory service such as LDAP.
        if let Err(failure) = command::run(&["usermod", "--append", "--groups", "docker", user]) {
            report.note(&failure.message);
        }
    }
    Ok(())
}

/// Points `docker` at the cluster for root and the user. The node is ready by now, so a failure is
/// only a note.
pub(crate) fn select_context(plan: &Plan, report: &mut Report) {
    if !plan.docker_context {
        return;
    }
    for user in ["root"].into_iter().chain(login_user(plan)) {
        if user != "root" && is_in_group(user) != Ok(true) {
            report.note(&format!(
                "{user} needs `sudo` for `docker`; to change that, run `sudo usermod -aG docker {user}`, log \
                 in again and run `smrctl env --default`"
            ));
        } else if let Err(failure) = select_for(user, report) {
            report.note(&failure.message);
        }
    }
}

fn select_for(user: &str, report: &mut Report) -> Result {
    let entry = command::run(&["getent", "passwd", user])?;
    let file = Path::new(entry.split(':').nth(5).unwrap_or("/")).join(".docker/config.json");
    // Read only a small regular file. The user controls this path, and reading a pipe or a device
    // could block forever.
    if fs::metadata(&file).is_ok_and(|it| it.is_file() && it.len() < 1 << 20)
        && let Ok(config) =
            serde_json::from_str::<Value>(&fs::read_to_string(file).unwrap_or_default())
        && config["currentContext"] == "smr"
    {
        return Ok(());
    }
    report.change(&format!("pointing `docker` at the cluster for {user}"));
    // Run as the user, so that root does not write to a directory that the user controls.
    let program = node::program();
    command::run(&["runuser", "-u", user, "--", &program.to_string_lossy(), "env", "--default"])?;
    Ok(())
}
