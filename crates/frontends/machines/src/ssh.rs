//! Runs commands on a machine with the user's own `ssh`, so that their configuration, agent,
//! hardware keys and jump hosts work.

mod host_key;
mod messages;
pub(crate) mod process;
mod sudo;

use std::{
    fs::{self, DirBuilder},
    io::{self, Cursor},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
    time::Duration,
};

use ring::digest::{SHA256, digest};
use smr_cli_runtime::{error::Error, output::Printer, prompt, settings::Settings};

use self::host_key::{Config, LOCAL_TIMEOUT};
pub use self::process::Output;
pub(crate) use self::{host_key::fingerprint, messages::with_output, process::Input};
use crate::record::{Machine, Machines, QEMU_DRIVER};

/// Timeout for commands that finish immediately on a healthy host.
pub const SHORT_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout for logging in at a terminal, where `ssh` may ask for a passphrase.
const INTERACTIVE_TIMEOUT: Duration = Duration::from_mins(5);
/// Marks the start of a command's output. Anything before this line is ignored, because shell
/// startup files may print banners.
const MARKER: &str = "smr-1";
/// The host alias in the generated `known_hosts` file, which holds only the machine's stored key.
const KEY_ALIAS: &str = "smr-machine";

/// An SSH connection to one machine. Its commands share a multiplexed login, which is closed on
/// drop.
///
/// The login is not reused by later `smrctl` invocations. It would keep the user's old groups after
/// they are added to the group `docker`, and it would hang after a reboot of the host.
pub struct Connection {
    machine: Machine,
    printer: Printer,
    options: Vec<String>,
    config: Config,
    control_socket: Option<PathBuf>,
    password_file: Option<PathBuf>,
    privilege: OnceLock<sudo::Privilege>,
}

impl Connection {
    /// Prepares the arguments for [`Connection::ssh`] and [`Connection::scp`] without logging in.
    pub fn new(settings: &Settings, machine: &Machine) -> Result<Self, Error> {
        check_destination(&machine.destination)?;
        let mut connection = Self {
            machine: machine.clone(),
            printer: settings.printer,
            options: user_options(machine),
            config: Config::default(),
            control_socket: None,
            password_file: None,
            privilege: OnceLock::new(),
        };
        if machine.driver == QEMU_DRIVER {
            // Virtual machines reuse local ports, so their keys would conflict in the user's
            // `known_hosts`. Give each machine its own file.
            let file = Machines::open(settings).dir(&machine.name)?.join("known_hosts");
            connection.options.push(path_option("UserKnownHostsFile", &file));
        }
        let config = process::run(&mut connection.ssh(&["-G"]), None, LOCAL_TIMEOUT, &mut |_| {});
        connection.config =
            Config(config.map_err(|err| connection.not_run(err, LOCAL_TIMEOUT))?.stdout);
        if !machine.host_key.is_empty() {
            // Prepend these options, because `ssh` uses the first value that it gets for each.
            connection.options.splice(..0, pin(machine)?);
        } else if connection.config.get("stricthostkeychecking") == "ask" {
            connection.options.push("-oStrictHostKeyChecking=accept-new".to_owned());
        }
        let limits = ["-oConnectTimeout=10", "-oServerAliveInterval=10", "-oServerAliveCountMax=6"];
        connection.options.extend(limits.map(str::to_owned));
        Ok(connection)
    }

    /// Logs in. Afterwards [`Connection::machine`] has the host key, if `ssh` recorded it.
    pub fn open(settings: &Settings, machine: &Machine) -> Result<Self, Error> {
        let mut connection = Self::new(settings, machine)?;
        connection.control_socket = Some(runtime_dir()?.join(&smr_pki::random_code()[..16]));
        let has_terminal = prompt::terminal().is_ok();
        let timeout = if has_terminal { INTERACTIVE_TIMEOUT } else { SHORT_TIMEOUT };
        let mut output = connection.execute("true", None, timeout, &mut |_| {})?;
        if output.code == 1 && has_terminal && output.stderr.contains("Password change required") {
            connection.note("the host requires a new password");
            let _ = connection.ssh(&["-t"]).arg("true").status();
            connection.close();
            output = connection.execute("true", None, timeout, &mut |_| {})?;
        }
        // With `StrictHostKeyChecking no`, the login succeeds even if the key in `known_hosts` is
        // outdated. Such a key must not be stored.
        let is_outdated = output.code == 0 && output.stderr.contains(messages::KEY_CHANGED);
        if machine.host_key.is_empty() && !is_outdated {
            connection.machine.host_key = connection.config.known_key().unwrap_or_default();
        }
        if output.code != 0 || after_marker(&output.stdout).is_none() {
            let known_key = &connection.machine.host_key;
            return Err(messages::login_failed(machine, &connection.config, known_key, &output));
        }
        Ok(connection)
    }

    /// Takes the password for `sudo` from the first line of a file instead of the terminal.
    pub fn with_password_file(mut self, file: Option<&Path>) -> Self {
        self.password_file = file.map(Path::to_owned);
        self
    }

    /// Returns the machine.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Prints a progress line, prefixed with the machine's name. The text is sanitized, because it
    /// may come from the host.
    pub fn note(&self, text: &str) {
        self.printer.note(format_args!("{}: {}", self.machine.name, printable(text)));
    }

    /// Returns the host name or address that the destination maps to in the user's SSH
    /// configuration.
    pub fn host_name(&self) -> &str {
        self.config.get("hostname")
    }

    /// Returns `ssh OPTIONS EXTRA -- DESTINATION`. Further arguments are the remote command.
    pub fn ssh(&self, extra: &[&str]) -> Command {
        let mut command = self.program("ssh");
        command.args(extra).arg("--").arg(&self.machine.destination);
        command
    }

    /// Returns `scp OPTIONS`. The caller adds `--` and the paths.
    pub fn scp(&self) -> Command {
        self.program("scp")
    }

    /// Runs a one-line `sh` script as the login user. A non-zero exit code is not an error, except
    /// for 255, which means that the connection was lost.
    pub fn run(
        &self,
        script: &str,
        input: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<Output, Error> {
        let input = input.map(|bytes| Box::new(Cursor::new(bytes.to_vec())) as Input);
        self.stream(script, input, timeout, &mut |_| {})
    }

    /// Returns the standard output of a command that succeeded. Otherwise returns the error "cannot
    /// `action` on DESTINATION", with the last lines of standard error.
    pub fn check(&self, action: &str, output: Output) -> Result<String, Error> {
        if output.code == 0 {
            return Ok(output.stdout);
        }
        let message = format!("cannot {action} on `{}`", self.machine.destination);
        Err(with_output(message, &output.stderr, ""))
    }

    pub(crate) fn stream(
        &self,
        script: &str,
        input: Option<Input>,
        timeout: Duration,
        on_line: &mut dyn FnMut(&str),
    ) -> Result<Output, Error> {
        let mut has_begun = false;
        let mut output = self.execute(script, input, timeout, &mut |line| {
            if has_begun {
                on_line(line);
            }
            has_begun |= line == MARKER;
        })?;
        if output.code == 255 {
            return Err(messages::connection_lost(&self.machine.destination, &output.stderr));
        }
        output.stdout = after_marker(&output.stdout).unwrap_or_default().to_owned();
        Ok(output)
    }

    fn execute(
        &self,
        script: &str,
        input: Option<Input>,
        timeout: Duration,
        on_line: &mut dyn FnMut(&str),
    ) -> Result<Output, Error> {
        let options =
            ["-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes", "-oLogLevel=ERROR"];
        let mut command = self.ssh(&options);
        // Run the script with `sh`, because the login shell may not be a POSIX shell.
        let script = format!("echo; echo {MARKER}; export LC_ALL=C; {script}");
        command.arg(format!("sh -c {}", quote(&script)));
        process::run(&mut command, input, timeout, on_line)
            .map_err(|err| self.not_run(err, timeout))
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        match &self.control_socket {
            Some(socket) => command
                .args(["-oControlMaster=auto", "-oControlPersist=10m"])
                .arg(path_option("ControlPath", socket)),
            // Do not reuse the user's own multiplexed connection, which would bypass the check of
            // the stored host key.
            None => command.arg("-oControlPath=none"),
        };
        command.args(&self.options);
        command
    }

    fn not_run(&self, err: io::Error, timeout: Duration) -> Error {
        let destination = &self.machine.destination;
        match err.kind() {
            io::ErrorKind::NotFound => Error::machine(
                "`ssh` is not installed on this machine",
                "install OpenSSH's client, for example with `sudo apt install openssh-client`",
            ),
            io::ErrorKind::TimedOut => Error::machine(
                format!("a command on `{destination}` did not end within {} s", timeout.as_secs()),
                "check the host's load and network, then run the same command again",
            ),
            io::ErrorKind::FileTooLarge => {
                Error::machine(format!("a command on `{destination}` printed too much"), "")
            }
            _ => Error::machine(format!("cannot run `ssh`: {err}"), ""),
        }
    }

    fn close(&self) {
        if self.control_socket.as_ref().is_some_and(|socket| socket.exists()) {
            let _ = process::run(&mut self.ssh(&["-O", "exit"]), None, LOCAL_TIMEOUT, &mut |_| {});
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

fn after_marker(stdout: &str) -> Option<&str> {
    stdout.split_once(&format!("\n{MARKER}\n")).map(|(_, rest)| rest)
}

fn user_options(machine: &Machine) -> Vec<String> {
    let mut options = machine.ssh_options.clone();
    options.extend(machine.port.map(|port| format!("-oPort={port}")));
    if let Some(file) = &machine.key_file {
        options.extend([path_option("IdentityFile", file), "-oIdentitiesOnly=yes".to_owned()]);
    }
    options
}

/// Formats an option whose value is a path. Quotes and escapes the path, because `ssh` would split
/// it at spaces and expand `%`.
fn path_option(name: &str, path: &Path) -> String {
    format!("-o{name}=\"{}\"", path.display().to_string().replace('%', "%%"))
}

/// Returns the options with which `ssh` accepts only the stored host key.
fn pin(machine: &Machine) -> Result<Vec<String>, Error> {
    let key = &machine.host_key;
    if fingerprint(key).is_none() {
        let message = format!("the stored host key of `{}` is invalid", printable(&machine.name));
        return Err(Error::machine(message, ""));
    }
    let file = runtime_dir()?.join(hex::encode(digest(&SHA256, key.as_bytes())));
    smr_pki::write_private(&file, format!("{KEY_ALIAS} {key}\n").as_bytes())?;
    let fixed = [
        "-oGlobalKnownHostsFile=/dev/null",
        "-oStrictHostKeyChecking=yes",
        "-oUpdateHostKeys=no",
        "-oCheckHostIP=no",
        "-oNoHostAuthenticationForLocalhost=no",
    ];
    let mut options = Vec::from(fixed.map(str::to_owned));
    options
        .extend([format!("-oHostKeyAlias={KEY_ALIAS}"), path_option("UserKnownHostsFile", &file)]);
    Ok(options)
}

/// Returns a private directory whose path is short enough for sockets.
pub(crate) fn runtime_dir() -> Result<PathBuf, Error> {
    let uid = rustix::process::geteuid().as_raw();
    let base = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let is_own = |dir: &PathBuf| dir.metadata().is_ok_and(|it| it.uid() == uid);
    let base = base.filter(|dir| dir.is_absolute() && dir.as_os_str().len() < 48 && is_own(dir));
    let path = base.unwrap_or_else(|| "/tmp".into()).join(format!("smr-ssh-{uid}"));
    let created = DirBuilder::new().mode(0o700).create(&path);
    // Another user may have created the path in `/tmp` first.
    match fs::symlink_metadata(&path) {
        Ok(it) if it.is_dir() && it.uid() == uid && it.mode() & 0o777 == 0o700 => Ok(path),
        Ok(_) => Err(Error::machine(
            format!("`{}` is not a private directory of this user", path.display()),
            "remove it, or set XDG_RUNTIME_DIR",
        )),
        Err(source) => Err(Error::Write { path, source: created.err().unwrap_or(source) }),
    }
}

/// Rejects a destination that `ssh` could parse as an option, or that would be shell syntax when
/// substituted into a `ProxyCommand`.
pub fn check_destination(destination: &str) -> Result<(), Error> {
    let is_valid = |part: &str| {
        !part.is_empty()
            && !part.starts_with('-')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
    };
    if destination.len() <= 255 && destination.split('@').all(is_valid) {
        return Ok(());
    }
    Err(Error::usage(
        format!("invalid SSH destination `{}`", printable(destination)),
        "use `USER@ADDRESS`, or a host name from `~/.ssh/config`",
    ))
}

/// Quotes one word for `sh`. The result is also correct for `fish`, unless the word contains
/// backslashes.
pub fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r#"'"'"'"#))
}

/// Makes one line of untrusted text safe to print on a terminal, and limits its length.
pub fn printable(text: &str) -> String {
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().take(1000).map(|c| if is_unsafe(c) { '?' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_never_an_option_or_shell_syntax() {
        for good in ["web", "root@192.0.2.7", "a.b@corp@h-1.example.com", "u@2001:db8::1"] {
            assert!(check_destination(good).is_ok(), "{good}");
        }
        for bad in ["", "-v", "u@-v", "u@", "@h", "a b", "a\nb", "$(a)", "a;b", "a%h", "a/b"] {
            assert!(check_destination(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_quoted_word_survives_two_shells() {
        let word = "it's \"$HOME\" `a` ; *";
        let script = format!("sh -c {}", quote(&format!("printf %s {}", quote(word))));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(output.stdout, word.as_bytes());
    }

    #[test]
    fn a_greeting_is_not_output() {
        assert_eq!(after_marker("Welcome to smr-1\nsmr-1\na\nsmr-1\n"), Some("a\nsmr-1\n"));
        assert_eq!(after_marker("Welcome\n"), None);
    }
}
