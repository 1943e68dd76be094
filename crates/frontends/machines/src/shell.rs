//! `machine ssh`, `machine scp` and `machine ip`.

use std::{ffi::OsString, fs, os::unix::process::CommandExt as _, path::Path};

use smr_cli_runtime::{
    args::{MachineScpArgs, MachineSshArgs},
    error::Error,
    outcome::{DONE, Outcome},
    settings::Settings,
    temp_dir::private_temp_dir,
};

use crate::{host::resolve, qemu, record::Machines, ssh::Connection};

/// The options of `ssh` that take a value.
const OPTIONS_WITH_VALUE: &str = "BbcDEeFIiJLlmOoPpQRSWw";

/// Runs `machine ip`.
pub(crate) fn ip(settings: &Settings, names: &[String]) -> Outcome {
    for name in names {
        let address = Machines::open(settings).resolve(settings, name)?.address;
        settings.printer.line(address.ok_or_else(|| {
            let hint = "run the `machine add` or `machine create` command for it again";
            Error::machine(format!("the address of `{name}` is not known yet"), hint)
        })?)?;
    }
    Ok(DONE)
}

fn connection(settings: &Settings, name: &str) -> Result<Connection, Error> {
    let machine = resolve(settings, name)?;
    qemu::check_running(settings, &machine)?;
    Connection::new(settings, &machine)
}

/// Runs `machine ssh`. Replaces this process with `ssh`, which then handles signals, the terminal
/// and the exit code.
pub(crate) fn ssh(settings: &Settings, args: &MachineSshArgs) -> Outcome {
    let words: Vec<&str> = args.command.iter().map(String::as_str).collect();
    let (options, command) = split_options(&words);
    let err = connection(settings, &args.name)?.ssh(options).args(command).exec();
    Err(Error::machine(format!("cannot run `ssh`: {err}"), ""))
}

/// Splits the words after the machine's name into options for `ssh` and the remote command.
fn split_options<'a>(words: &'a [&'a str]) -> (&'a [&'a str], &'a [&'a str]) {
    let mut end = 0;
    while let Some(letters) = words.get(end).and_then(|word| word.strip_prefix('-')) {
        if letters == "-" {
            return (&words[..end], &words[end + 1..]);
        }
        let value_at = letters.find(|letter| OPTIONS_WITH_VALUE.contains(letter));
        end += if value_at.is_some_and(|at| at + 1 == letters.len()) { 2 } else { 1 };
    }
    words.split_at(end.min(words.len()))
}

/// Splits `NAME:PATH`. As in `scp`, an argument with a slash before the colon is a local path.
fn split_path(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.is_empty() && !name.contains('/'))
}

/// Formats a remote path for `scp`, which needs brackets around an IPv6 address.
fn remote_path(destination: &str, path: &str) -> String {
    let (user, host) = destination.split_at(destination.rfind('@').map_or(0, |at| at + 1));
    if host.contains(':') {
        format!("{user}[{host}]:{path}")
    } else {
        format!("{user}{host}:{path}")
    }
}

/// Runs `machine scp`.
pub(crate) fn scp(settings: &Settings, args: &MachineScpArgs) -> Outcome {
    let (target, sources) = args.paths.split_last().expect("clap requires two paths");
    if args.paths.iter().all(|path| split_path(path).is_none()) {
        return Err(Error::usage("no path is on a machine", "write such a path as `NAME:PATH`"));
    }
    let Some((name, path)) = split_path(target) else {
        return download(settings, args, sources, Path::new(target));
    };
    let connection = connection(settings, name)?;
    let upload = |mut paths: Vec<OsString>| {
        paths.push(remote_path(&connection.machine().destination, path).into());
        copy(&connection, args, &paths)
    };
    let (remote, local): (Vec<_>, Vec<_>) =
        sources.iter().cloned().partition(|source| split_path(source).is_some());
    let mut paths: Vec<OsString> = local.into_iter().map(OsString::from).collect();
    if remote.is_empty() {
        return upload(paths);
    }
    // A single `scp` call cannot verify the stored host keys of two machines, so copy the files
    // through a temporary directory on this computer.
    let temporary = private_temp_dir("smr-scp-")?;
    let dir = temporary.path();
    let code = download(settings, args, &remote, dir)?;

    let files =
        fs::read_dir(dir).map_err(|source| Error::Write { path: dir.to_owned(), source })?;
    paths.extend(files.flatten().map(|it| it.path().into()));
    if code == DONE { upload(paths) } else { Ok(code) }
}

fn download(settings: &Settings, args: &MachineScpArgs, sources: &[String], to: &Path) -> Outcome {
    let remote: Option<Vec<_>> = sources.iter().map(|source| split_path(source)).collect();
    let Some(remote) = remote.filter(|remote| remote.len() == 1 || to.is_dir()) else {
        let hint =
            "several sources must all be on machines, and the destination must be a directory";
        return Err(Error::usage(format!("cannot copy these paths to `{}`", to.display()), hint));
    };
    for (name, path) in remote {
        let connection = connection(settings, name)?;
        let source = remote_path(&connection.machine().destination, path);
        let code = copy(&connection, args, &[source.into(), to.into()])?;
        if code != DONE {
            return Ok(code);
        }
    }
    Ok(DONE)
}

fn copy(connection: &Connection, args: &MachineScpArgs, paths: &[OsString]) -> Outcome {
    let flags = if args.quiet { "-rq" } else { "-r" };
    let status = connection.scp().args([flags, "--"]).args(paths).status();
    let status = status.map_err(|err| Error::machine(format!("cannot run `scp`: {err}"), ""))?;
    Ok(status.code().map_or(1, |code| code as u8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leading_options_go_to_ssh() {
        for (line, options, command) in [
            ("docker swarm leave --force", "", "docker swarm leave --force"),
            ("-NL 80:localhost:80", "-NL 80:localhost:80", ""),
            ("-t -oLogLevel=INFO top -b", "-t -oLogLevel=INFO", "top -b"),
            ("-o -- -- -x", "-o --", "-x"),
            ("-L", "-L", ""),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            let (first, rest) = split_options(&words);
            assert_eq!((&*first.join(" "), &*rest.join(" ")), (options, command));
        }
    }

    #[test]
    fn paths_are_read_and_written_as_scp_does() {
        assert_eq!(split_path("node1:~"), Some(("node1", "~")));
        assert_eq!(split_path("node1:/a:b"), Some(("node1", "/a:b")));
        for local in ["a.yml", "./a:b", "/a:b", ":a"] {
            assert_eq!(split_path(local), None, "{local}");
        }
        assert_eq!(remote_path("web", ""), "web:");
        assert_eq!(remote_path("a@b@2001:db8::1", "/x"), "a@b@[2001:db8::1]:/x");
    }
}
