//! This client's machine records: one directory per machine, next to the contexts.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use smr_cli_runtime::{error::Error, outcome::block_on, settings::Settings};
use smr_model::MachineAccess;
use smr_pki::{Context, ContextStore, read_private, write_private};
use smr_wire::NodeView;

use crate::ssh::printable;

/// The driver for existing hosts that are reached over SSH.
pub const SSH_DRIVER: &str = "ssh";
/// The driver of local virtual machines.
pub const QEMU_DRIVER: &str = "qemu";

const RECORD_FILE: &str = "machine.json";

/// A machine and how to reach it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Machine {
    /// Name of the machine and of its node.
    pub name: String,
    /// [`SSH_DRIVER`] or [`QEMU_DRIVER`].
    pub driver: String,
    /// The SSH destination as it was typed.
    pub destination: String,
    /// The SSH port, if one was given.
    pub port: Option<u16>,
    /// Absolute path of the only private key to offer.
    pub key_file: Option<PathBuf>,
    /// Further arguments for `ssh` and `scp`, such as `-F FILE`. Never taken from the cluster.
    pub ssh_options: Vec<String>,
    /// The public host key as `TYPE BASE64`. If empty, the host is verified against the user's
    /// `known_hosts`.
    pub host_key: String,
    /// The address at which other nodes reach the node.
    pub address: Option<IpAddr>,
    /// The context of the cluster that `machine add` joined the machine to.
    pub context: Option<String>,
    /// Driver-specific data.
    pub driver_data: BTreeMap<String, String>,
}

impl Machine {
    /// Builds a machine from a node's SSH details, if the cluster stores any.
    pub fn from_node(node: &NodeView) -> Option<Self> {
        let access = node.machine.clone()?;
        let peer = node.member.as_ref().and_then(|it| it.peer.parse::<SocketAddr>().ok());
        Some(Self {
            name: node.status.name.clone(),
            driver: access.driver,
            destination: access.destination,
            port: access.port,
            host_key: access.host_key,
            address: peer.map(|peer| peer.ip()),
            ..Self::default()
        })
    }

    /// Returns the part that is stored in the cluster.
    pub fn access(&self) -> MachineAccess {
        MachineAccess {
            driver: self.driver.clone(),
            destination: self.destination.clone(),
            port: self.port,
            host_key: self.host_key.clone(),
        }
    }
}

/// Checks that a name is valid both as a node name and as a directory name.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_valid = (1..=63).contains(&name.len())
        && !name.starts_with('-')
        && !name.ends_with('-')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if is_valid {
        return Ok(());
    }
    Err(Error::usage(
        format!("invalid machine name `{}`", printable(name)),
        "use 1 to 63 lower-case letters, digits and inner hyphens, such as `node-1`",
    ))
}

/// The local records.
#[derive(Debug, Clone)]
pub struct Machines {
    dir: PathBuf,
}

impl Machines {
    /// Opens the user's records. The directory need not exist.
    pub fn open(settings: &Settings) -> Self {
        Self::at(&settings.home.join(".smrctl/machines"))
    }

    /// Opens the records in `dir`.
    pub fn at(dir: &Path) -> Self {
        Self { dir: std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()) }
    }

    /// Returns the directory of a machine, in which its driver may keep files.
    pub fn dir(&self, name: &str) -> Result<PathBuf, Error> {
        check_name(name)?;
        Ok(self.dir.join(name))
    }

    /// Reads a local record.
    pub fn load(&self, name: &str) -> Result<Option<Machine>, Error> {
        let path = self.dir(name)?.join(RECORD_FILE);
        let Some(bytes) = read_private(&path)? else { return Ok(None) };
        match serde_json::from_slice(&bytes) {
            Ok(machine) => Ok(Some(Machine { name: name.to_owned(), ..machine })),
            Err(err) => Err(Error::Read { path, source: err.into() }),
        }
    }

    /// Writes a record atomically.
    pub fn save(&self, machine: &Machine) -> Result<(), Error> {
        let bytes = serde_json::to_vec(machine)
            .map_err(|err| Error::Serialise { format: "JSON", source: err.into() })?;
        Ok(write_private(&self.dir(&machine.name)?.join(RECORD_FILE), &bytes)?)
    }

    /// Removes a machine's directory with everything in it, if it exists.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.dir(name)?;
        match fs::remove_dir_all(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(Error::Write { path, source })
            }
            _ => Ok(()),
        }
    }

    /// Returns all local records, sorted by name.
    pub fn list(&self) -> Result<Vec<Machine>, Error> {
        let entries = match fs::read_dir(&self.dir) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|source| Error::Read { path: self.dir.clone(), source })?,
        };
        let mut machines = BTreeMap::new();
        for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
            let name = entry.file_name().to_string_lossy().into_owned();
            if check_name(&name).is_ok() {
                machines.insert(name.clone(), self.load(&name)?);
            }
        }
        Ok(machines.into_values().flatten().collect())
    }

    /// Returns the local record, or else looks the machine up in the current context's cluster.
    /// Blocks, so it must not be called from asynchronous code.
    pub fn resolve(&self, settings: &Settings, name: &str) -> Result<Machine, Error> {
        if let Some(machine) = self.load(name)? {
            return Ok(machine);
        }
        let unknown = || {
            Error::machine(format!("no machine `{name}`"), "`smrctl machine ls` lists the machines")
        };
        if settings.context.is_none() && settings.contexts.current_name()?.is_none() {
            return Err(unknown());
        }
        let client = settings.client()?.with_stale_reads(true);
        let nodes = block_on(async { Ok(client.nodes().await?) })?.items;
        let node = nodes.iter().find(|node| node.status.name == name).ok_or_else(unknown)?;
        let machine = Machine::from_node(node).ok_or_else(|| {
            Error::machine(
                format!("the cluster has no SSH destination for the node `{name}`"),
                format!("store one with `smrctl machine add {name} --host USER@ADDRESS`"),
            )
        })?;
        Ok(Machine { context: Some(settings.context()?.name().to_owned()), ..machine })
    }

    /// Returns the address and client certificate of a standalone machine's node. The certificate
    /// stops working when the node joins another cluster.
    pub fn credentials(&self, name: &str) -> Result<Option<Context>, Error> {
        let store = self.credential_store(name)?;
        Ok(if store.contains(name) { Some(store.get(name)?) } else { None })
    }

    /// Stores what [`Machines::credentials`] returns.
    pub fn save_credentials(&self, name: &str, context: &Context) -> Result<(), Error> {
        Ok(self.credential_store(name)?.save(&context.clone().renamed(name)?)?)
    }

    fn credential_store(&self, name: &str) -> Result<ContextStore, Error> {
        Ok(ContextStore::open(self.dir(name)?.join("context")))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn records_are_private_and_listed_by_name() {
        let root = tempfile::tempdir().unwrap();
        let machines = Machines::at(&root.path().join("machines"));
        assert_eq!(machines.list().unwrap(), []);
        let machine =
            |name: &str| Machine { name: name.into(), port: Some(2), ..Machine::default() };
        machines.save(&machine("b")).unwrap();
        machines.save(&machine("a")).unwrap();
        fs::create_dir(machines.dir("no-record").unwrap()).unwrap();
        assert_eq!(machines.list().unwrap(), [machine("a"), machine("b")]);
        let mode = fs::metadata(machines.dir("a").unwrap()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        machines.remove("a").unwrap();
        machines.remove("a").unwrap();
        assert_eq!(machines.list().unwrap(), [machine("b")]);
    }

    #[test]
    fn a_name_cannot_leave_the_directory() {
        let machines = Machines::at(Path::new("/nonexistent"));
        for name in ["", ".", "..", "../a", "a/b", "/a", "-a"] {
            assert!(machines.dir(name).is_err(), "{name}");
        }
    }
}
