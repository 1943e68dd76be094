//! The inventory file for `machine add --file`: one `[[machine]]` table per host.

use std::{fs::File, io::Read as _, path::Path};

use smr_cli_runtime::{args::MachineAddArgs, error::Error};
use smr_model::NodeRole;
use toml::de::{DeTable, DeValue};

use crate::{
    add::request::{Request, machine},
    ssh::printable,
};

const MAX_BYTES: u64 = 1 << 20;
const MAX_MACHINES: usize = 500;
const HINT: &str = "write one `[[machine]]` per host, with `name` and `host`, and optionally `port`, `key`, `address`, \
    `role`, `program` and `labels = { KEY = \"VALUE\" }`";

/// Reads the file. The flags in `args` are the defaults of every machine.
pub(crate) fn read(path: &Path, args: &MachineAddArgs) -> Result<Vec<Request>, Error> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_string(&mut text))
        .map_err(|source| Error::Read { path: path.to_owned(), source })?;
    parse(&text, path.parent().unwrap_or(path), args).map_err(|(offset, problem)| {
        let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        Error::usage(format!("{}:{line}: {}", path.display(), printable(&problem)), HINT)
    })
}

/// A byte offset in the file, and an error message.
type Problem = (usize, String);

fn parse(text: &str, dir: &Path, args: &MachineAddArgs) -> Result<Vec<Request>, Problem> {
    if text.len() as u64 > MAX_BYTES {
        return Err((0, "the file is larger than 1 MiB".to_owned()));
    }
    let root = DeTable::parse(text)
        .map_err(|err| (err.span().map_or(0, |span| span.start), err.message().to_owned()))?;
    let mut requests: Vec<Request> = Vec::new();
    for (key, value) in root.get_ref() {
        let (DeValue::Array(tables), "machine") = (value.get_ref(), key.get_ref().as_ref()) else {
            return Err((key.span().start, format!("`{}` is not `[[machine]]`", key.get_ref())));
        };
        for table in tables {
            let at = table.span().start;
            let DeValue::Table(table) = table.get_ref() else {
                return Err((at, "a machine must be a table".to_owned()));
            };
            let request = entry(table, at, dir, args)?;
            let new = &request.machine;
            let host = |it: &str| it.rsplit('@').next().map(str::to_owned);
            for old in requests.iter().map(|it| &it.machine) {
                if old.name == new.name
                    || (host(&old.destination), old.port) == (host(&new.destination), new.port)
                {
                    return Err((
                        at,
                        format!("`{}` has the same name or host as `{}`", new.name, old.name),
                    ));
                }
            }
            if requests.len() == MAX_MACHINES {
                return Err((at, format!("more than {MAX_MACHINES} machines")));
            }
            requests.push(request);
        }
    }
    if requests.is_empty() {
        return Err((0, "the file has no machines".to_owned()));
    }
    Ok(requests)
}

fn entry(
    table: &DeTable<'_>,
    at: usize,
    dir: &Path,
    args: &MachineAddArgs,
) -> Result<Request, Problem> {
    let (mut ssh, mut setup, mut role) = (args.ssh.clone(), args.setup.clone(), args.role.into());
    let mut name = None;
    for (key, value) in table {
        let (offset, key) = (key.span().start, key.get_ref().as_ref());
        let invalid = || (offset, format!("invalid value for `{key}`"));
        let text = || value.get_ref().as_str().ok_or_else(invalid);
        match (key, value.get_ref()) {
            ("name", _) => name = Some(text()?),
            ("host", _) => ssh.host = Some(text()?.to_owned()),
            ("key", _) => ssh.key = Some(relative_to(dir, text()?)),
            ("program", _) => setup.program = Some(relative_to(dir, text()?)),
            ("address", _) => setup.address = Some(text()?.parse().map_err(|_| invalid())?),
            ("role", _) => {
                role = match text()? {
                    "voter" => NodeRole::Voter,
                    "worker" => NodeRole::Worker,
                    _ => return Err((offset, "`role` must be `voter` or `worker`".to_owned())),
                };
            }
            ("port", DeValue::Integer(number)) => {
                let port = u16::from_str_radix(number.as_str(), number.radix()).ok();
                ssh.port = Some(port.filter(|port| *port > 0).ok_or_else(invalid)?);
            }
            ("labels", DeValue::Table(labels)) => {
                for (label, value) in labels {
                    let value = value.get_ref().as_str().ok_or_else(invalid)?;
                    setup.labels.push(format!("{}={value}", label.get_ref()));
                }
            }
            ("port" | "labels", _) => return Err(invalid()),
            _ => return Err((offset, format!("unknown key `{key}`"))),
        }
    }
    let (Some(name), Some(_)) = (name, &ssh.host) else {
        return Err((at, "a machine needs `name` and `host`".to_owned()));
    };
    let request = machine(name, &ssh).and_then(|machine| Request::new(machine, role, setup));
    request.map_err(|err| (at, err.to_string()))
}

/// Resolves a path from the inventory file against `dir`. Also expands `~/`, because no shell has
/// done so.
fn relative_to(dir: &Path, path: &str) -> std::path::PathBuf {
    match path.strip_prefix("~/") {
        Some(rest) => smr_cli_runtime::settings::home().join(rest),
        None => dir.join(path),
    }
}

#[cfg(test)]
mod tests {
    use smr_cli_runtime::args::{MachineSetupArgs, RoleArg};

    use super::*;

    const A: &str = "[[machine]]\nname = 'a'\nhost = 'root@h'\n";

    fn parsed(text: &str) -> Result<Vec<Request>, Problem> {
        let args = MachineAddArgs {
            name: None,
            ssh: Default::default(),
            file: None,
            role: RoleArg::Voter,
            plan: false,
            setup: MachineSetupArgs { labels: vec!["zone=x".into()], ..Default::default() },
        };
        parse(text, Path::new("/dir"), &args)
    }

    #[test]
    fn an_entry_overrides_the_flags() {
        let b = "[[machine]]\nname = 'b'\nhost = 'h'\nport = 2\nrole = 'worker'\nprogram = 'dist'\n\
            address = '10.0.0.2'\nlabels = { zone = 'y' }\n";
        let requests = parsed(&format!("{A}{b}")).unwrap();
        let [a, b] = &requests[..] else { panic!("two machines") };
        assert_eq!((a.role, &*a.labels["zone"], a.machine.port), (NodeRole::Voter, "x", None));
        assert_eq!((b.role, &*b.labels["zone"], b.machine.port), (NodeRole::Worker, "y", Some(2)));
        assert_eq!(b.setup.program.as_deref(), Some(Path::new("/dir/dist")));
        assert_eq!(b.setup.address, "10.0.0.2".parse().ok());
    }

    #[test]
    fn errors_are_found_before_any_host_is_contacted() {
        for (rest, problem) in [
            ("hots = 'x'", "unknown key `hots`"),
            ("port = 70000", "invalid value for `port`"),
            ("address = 'h'", "invalid value for `address`"),
            ("role = 'manager'", "`role` must be `voter` or `worker`"),
            ("[[machine]]\nname = 'b'", "a machine needs `name` and `host`"),
            ("[[machine]]\nname = 'b'\nhost = '-v'", "invalid SSH destination `-v`"),
            ("[[machine]]\nname = 'b'\nhost = 'kim@h'", "`b` has the same name or host as `a`"),
            ("[[machines]]", "`machines` is not `[[machine]]`"),
        ] {
            let (offset, message) = parsed(&format!("{A}{rest}")).err().unwrap();
            assert_eq!((offset >= A.len(), message.as_str()), (true, problem));
        }
        assert!(parsed("").is_err());
    }
}
