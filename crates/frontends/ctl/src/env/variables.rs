//! The environment variables that select Docker's endpoint. Their previous values are kept in the
//! environment too, so that the user's own engine can be found and restored.

use smr_cli_runtime::args::EnvShell;

const NAMES: [&str; 4] = ["DOCKER_HOST", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH", "DOCKER_CONTEXT"];
/// The variable that records the value to which `env` set `DOCKER_HOST`.
const MARKER: &str = "SMR_DOCKER_HOST";

/// Reads an environment variable.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
/// A variable and its new value; `None` unsets it.
type Change = (String, Option<String>);

/// Reads an environment variable. Like Docker, treats an empty variable as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn saved_name(name: &str) -> String {
    format!("SMR_PREVIOUS_{name}")
}

/// Returns the value that one of Docker's variables would have without `env`.
pub(crate) fn original(name: &str, lookup: Lookup<'_>) -> Option<String> {
    let is_ours = lookup(MARKER).is_some_and(|host| Some(host) == lookup("DOCKER_HOST"));
    if is_ours { lookup(&saved_name(name)) } else { lookup(name) }
}

/// Returns the changes that select `host`, with TLS if there is a directory of certificates.
pub(super) fn point_at(
    host: &str,
    certificates: Option<String>,
    lookup: Lookup<'_>,
) -> Vec<Change> {
    let values =
        [Some(host.to_owned()), certificates.as_ref().map(|_| "1".to_owned()), certificates, None];
    let mut changes: Vec<Change> = NAMES.map(str::to_owned).into_iter().zip(values).collect();
    changes.push((MARKER.to_owned(), Some(host.to_owned())));
    changes.extend(NAMES.map(|name| (saved_name(name), original(name, lookup))));
    without_needless(changes, lookup)
}

/// Returns the changes that undo [`point_at`].
pub(super) fn restore(lookup: Lookup<'_>) -> Vec<Change> {
    let mut changes = Vec::from(NAMES.map(|name| (name.to_owned(), original(name, lookup))));
    changes.push((MARKER.to_owned(), None));
    changes.extend(NAMES.map(|name| (saved_name(name), None)));
    without_needless(changes, lookup)
}

fn without_needless(mut changes: Vec<Change>, lookup: Lookup<'_>) -> Vec<Change> {
    changes.retain(|(name, value)| value.is_some() || lookup(name).is_some());
    changes
}

/// Formats changes as commands. Each ends with `;`, because `eval $(...)` joins the lines.
pub(super) fn script(changes: &[Change], shell: EnvShell) -> String {
    let line = |(name, value): &Change| match (shell, value) {
        (EnvShell::Sh, Some(value)) => {
            format!("export {name}='{}';\n", value.replace('\'', r"'\''"))
        }
        (EnvShell::Sh, None) => format!("unset {name};\n"),
        (EnvShell::Fish, Some(value)) => {
            format!("set -gx {name} '{}';\n", value.replace('\\', r"\\").replace('\'', r"\'"))
        }
        (EnvShell::Fish, None) => format!("set -e {name};\n"),
    };
    changes.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Environment = BTreeMap<String, String>;

    fn after(before: &Environment, changes: impl Fn(Lookup<'_>) -> Vec<Change>) -> Environment {
        let mut after = before.clone();
        for (name, value) in changes(&|name| before.get(name).cloned()) {
            after.remove(&name);
            after.extend(value.map(|value| (name, value)));
        }
        after
    }

    #[test]
    fn the_users_own_engine_survives_any_number_of_changes() {
        let own = Environment::from([("DOCKER_HOST".into(), "unix:///mine".into())]);
        let tls = after(&own, |it| point_at("tcp://a:1443", Some("/certs".into()), it));
        assert_eq!((&*tls["DOCKER_TLS_VERIFY"], &*tls["DOCKER_CERT_PATH"]), ("1", "/certs"));
        let socket = after(&tls, |it| point_at("unix:///cluster", None, it));
        assert_eq!(
            (&*socket["DOCKER_HOST"], socket.get("DOCKER_TLS_VERIFY")),
            ("unix:///cluster", None)
        );
        assert_eq!(after(&socket, restore), own);
        assert_eq!(after(&own, restore), own);

        let mut changed = socket;
        changed.insert("DOCKER_HOST".into(), "unix:///other".into());
        assert_eq!(after(&changed, restore)["DOCKER_HOST"], "unix:///other");
    }

    #[test]
    fn values_are_quoted_for_the_shell() {
        let changes = [("A".to_owned(), Some(r"/o'k $x\".to_owned())), ("B".to_owned(), None)];
        assert_eq!(script(&changes, EnvShell::Sh), "export A='/o'\\''k $x\\';\nunset B;\n");
        assert_eq!(script(&changes, EnvShell::Fish), "set -gx A '/o\\'k $x\\\\';\nset -e B;\n");
    }
}
