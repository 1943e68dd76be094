//! The user's request for one machine, and how it is merged with an existing record of that name.

use std::{collections::BTreeMap, path::Path};

use smr_cli_runtime::{
    args::{MachineSetupArgs, MachineSshOptions},
    error::Error,
};
use smr_model::NodeRole;

use crate::{
    record::{Machine, SSH_DRIVER, check_name},
    ssh::{check_destination, printable},
};

/// One machine to set up.
pub(crate) struct Request {
    /// The machine's destination is empty if the user specified no host.
    pub(crate) machine: Machine,
    pub(crate) role: NodeRole,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) setup: MachineSetupArgs,
}

impl Request {
    pub(crate) fn new(
        machine: Machine,
        role: NodeRole,
        setup: MachineSetupArgs,
    ) -> Result<Self, Error> {
        check_name(&machine.name)?;
        if let Some(address) = setup.address.filter(|it| !super::address::is_usable(*it)) {
            let hint = "specify an address at which other hosts reach this one";
            return Err(Error::usage(format!("`{address}` cannot be a node's address"), hint));
        }
        let mut labels = BTreeMap::new();
        for label in &setup.labels {
            let (key, value) =
                label.split_once('=').filter(|it| !it.0.is_empty()).ok_or_else(|| {
                    Error::usage(
                        format!("invalid label `{}`", printable(label)),
                        "write `KEY=VALUE`",
                    )
                })?;
            labels.insert(key.to_owned(), value.to_owned());
        }
        Ok(Self { machine, role, labels, setup })
    }
}

/// Returns the machine that the SSH flags describe.
pub(crate) fn machine(name: &str, ssh: &MachineSshOptions) -> Result<Machine, Error> {
    let (mut destination, mut port) = (String::new(), ssh.port);
    if let Some(text) = &ssh.host {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, host) = match text.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (ssh.user.as_deref(), text),
        };
        let (host, inline_port) = split_port(host);
        port = inline_port.or(port);
        destination = user.map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"));
        check_destination(&destination)?;
    }
    let key_file = match &ssh.key {
        // Check that the key file exists. `ssh` would only warn about it, and then fail with a
        // misleading authentication error.
        Some(path) => Some(
            path.metadata()
                .and_then(|_| std::path::absolute(path))
                .map_err(|source| Error::Read { path: path.clone(), source })?,
        ),
        None => None,
    };
    let ssh_options = saved_options(&ssh.options)?;
    let (name, driver) = (name.to_owned(), SSH_DRIVER.to_owned());
    Ok(Machine { name, driver, destination, port, key_file, ssh_options, ..Machine::default() })
}

/// Prepares SSH options for saving: makes the paths of `-F` and `-i` absolute, and rejects `-p` and
/// `-l`. The options are also passed to `scp`, where those two have another meaning.
fn saved_options(options: &[String]) -> Result<Vec<String>, Error> {
    let mut saved = options.to_vec();
    for (index, option) in options.iter().enumerate() {
        if option.starts_with("-p") || option.starts_with("-l") {
            let message = format!("`{}` cannot be saved as an SSH option", printable(option));
            return Err(Error::usage(message, "use `--port PORT` or `--user USER`"));
        }
        if (option == "-F" || option == "-i")
            && let Some(path) = options.get(index + 1).map(Path::new).filter(|it| it.exists())
            && let Ok(path) = std::path::absolute(path)
        {
            saved[index + 1] = path.display().to_string();
        }
    }
    Ok(saved)
}

/// Splits `HOST:PORT` or `[IPV6]:PORT`, which `ssh` itself does not accept.
fn split_port(text: &str) -> (&str, Option<u16>) {
    let (host, port) = match text.rsplit_once(':').map(|(host, port)| (host, port.parse())) {
        Some((host, Ok(port @ 1..))) if !host.contains(':') || host.ends_with(']') => {
            (host, Some(port))
        }
        _ => (text, None),
    };
    (host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host), port)
}

/// Fills in a machine's missing fields from the existing record of the same name. The stored host
/// key is enforced only if the destination is unchanged. Otherwise the caller must run
/// [`check_same_host`] after logging in.
pub(super) fn merge(new: &Machine, known: Option<&Machine>) -> Result<Machine, Error> {
    let mut machine = new.clone();
    if let Some(known) = known {
        if new.destination.is_empty() {
            (machine.destination, machine.port) =
                (known.destination.clone(), new.port.or(known.port));
        }
        if is_same_destination(&machine, known) {
            machine = Machine {
                key_file: machine.key_file,
                ssh_options: machine.ssh_options,
                ..known.clone()
            };
        }
        machine.key_file = machine.key_file.or_else(|| known.key_file.clone());
        if machine.ssh_options.is_empty() {
            machine.ssh_options = known.ssh_options.clone();
        }
    }
    if machine.destination.is_empty() {
        let message = format!("no host specified for `{}`", new.name);
        return Err(Error::usage(message, "use `--host USER@ADDRESS`"));
    }
    Ok(machine)
}

fn is_same_destination(a: &Machine, b: &Machine) -> bool {
    a.destination == b.destination && a.port == b.port
}

/// Fails if the name's existing record belongs to a different host. A host whose address or user
/// has changed is recognized by its host key.
pub(super) fn check_same_host(new: &Machine, known: &Machine) -> Result<(), Error> {
    let has_same_key = !new.host_key.is_empty() && new.host_key == known.host_key;
    if is_same_destination(new, known) || (has_same_key && known.driver == new.driver) {
        return Ok(());
    }
    let name = &new.name;
    Err(Error::machine(
        format!("the name `{name}` is taken by the machine at `{}`", printable(&known.destination)),
        format!(
            "choose another name, or run `smrctl machine rm --force {name}` if that machine is gone"
        ),
    ))
}

/// Returns the error for a name that is already used by a node on another host.
pub(super) fn name_taken(name: &str) -> Error {
    Error::machine(
        format!("the cluster already has a node named `{name}`, and it is not on this host"),
        format!("choose another name, or run `smrctl node rm {name}` if that node is gone"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(host: &str) -> Machine {
        let (host, user) = (Some(host.to_owned()), Some("kim".to_owned()));
        machine("a", &MachineSshOptions { host, user, ..MachineSshOptions::default() }).unwrap()
    }

    #[test]
    fn user_and_port_may_be_part_of_the_host() {
        for (host, destination, port) in [
            ("h", "kim@h", None),
            ("ssh://root@h:2222", "root@h", Some(2222)),
            ("2001:db8::1", "kim@2001:db8::1", None),
            ("[2001:db8::1]", "kim@2001:db8::1", None),
            ("u@[2001:db8::1]:2", "u@2001:db8::1", Some(2)),
        ] {
            let machine = typed(host);
            assert_eq!((machine.destination.as_str(), machine.port), (destination, port));
        }
    }

    #[test]
    fn saved_options_work_elsewhere_and_for_scp() {
        let saved =
            |text: &str| saved_options(&text.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(Path::new(&saved("-4 -F .").unwrap()[2]).is_absolute());
        assert_eq!(saved("-F none").unwrap(), ["-F", "none"]);
        assert!(saved("-p 2222").is_err() && saved("-lkim").is_err());
    }

    #[test]
    fn a_repeated_command_keeps_the_host_key_and_the_options() {
        let known = Machine { host_key: "k".into(), ssh_options: vec!["-4".into()], ..typed("h") };
        assert_eq!(merge(&typed("h"), Some(&known)).unwrap(), known);
        let no_host = machine("a", &MachineSshOptions::default()).unwrap();
        assert_eq!(merge(&no_host, Some(&known)).unwrap(), known);
        assert!(merge(&no_host, None).is_err());
        assert_eq!(merge(&typed("other"), Some(&known)).unwrap().host_key, "");
    }

    #[test]
    fn a_name_is_taken_unless_the_host_is_the_same() {
        let with_key = |host, key: &str| Machine { host_key: key.into(), ..typed(host) };
        assert!(check_same_host(&with_key("moved", "k"), &with_key("h", "k")).is_ok());
        assert!(check_same_host(&with_key("other", ""), &with_key("h", "")).is_err());
        assert_eq!(
            check_same_host(&with_key("other", "l"), &with_key("h", "k")).unwrap_err().report(),
            "error: the name `a` is taken by the machine at `kim@h`\n\
             hint: choose another name, or run `smrctl machine rm --force a` if that machine is gone\n"
        );
        assert_eq!(
            name_taken("a").report(),
            "error: the cluster already has a node named `a`, and it is not on this host\n\
             hint: choose another name, or run `smrctl node rm a` if that node is gone\n"
        );
    }
}
