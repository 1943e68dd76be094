//! Runs commands as root: directly, or through `sudo` with or without a password.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Cursor, Read as _},
    time::Duration,
};

use smr_cli_runtime::{error::Error, prompt};
use smr_pki::{ExposeSecret as _, SecretString};

use super::{Connection, Input, Output, SHORT_TIMEOUT, messages, quote};

/// `-k` ignores cached credentials, so that `sudo` always consumes the password.
const SUDO_WITH_PASSWORD: &str = "sudo -k -S -p ''";
const PASSWORD_ATTEMPTS: usize = 3;

/// How the user of a connection becomes root.
pub(super) enum Privilege {
    Root,
    Sudo,
    Password(SecretString),
}

impl Connection {
    /// Finds out how to become root, and asks for the password if `sudo` needs one.
    pub fn become_root(&self) -> Result<(), Error> {
        self.privilege().map(|_| ())
    }

    /// Returns whether [`Connection::become_root`] needed a password.
    pub fn has_sudo_password(&self) -> bool {
        matches!(self.privilege.get(), Some(Privilege::Password(_)))
    }

    /// Runs a one-line `sh` script as root. The script gets no input, because standard input is
    /// reserved for the `sudo` password.
    pub fn run_as_root(&self, script: &str, timeout: Duration) -> Result<Output, Error> {
        self.stream_as_root(script, timeout, &mut |_| {})
    }

    /// Like [`Connection::run_as_root`], but also passes on each line of output as it arrives.
    pub fn stream_as_root(
        &self,
        script: &str,
        timeout: Duration,
        on_line: &mut dyn FnMut(&str),
    ) -> Result<Output, Error> {
        // Some distributions omit `/usr/local/bin` from the `PATH` that `sudo` sets.
        let script =
            format!("exec </dev/null; PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin; {script}");
        let (sudo, input) = match self.privilege()? {
            Privilege::Root => return self.stream(&script, None, timeout, on_line),
            Privilege::Sudo => ("sudo -n", None),
            Privilege::Password(password) => (SUDO_WITH_PASSWORD, Some(as_input(password))),
        };
        self.stream(&format!("{sudo} -H sh -c {}", quote(&script)), input, timeout, on_line)
    }

    fn privilege(&self) -> Result<&Privilege, Error> {
        if let Some(privilege) = self.privilege.get() {
            return Ok(privilege);
        }
        let privilege = self.find_privilege()?;
        Ok(self.privilege.get_or_init(|| privilege))
    }

    fn find_privilege(&self) -> Result<Privilege, Error> {
        let script = r#"if [ "$(id -u)" = 0 ]; then echo root; else sudo -k -n true; fi"#;
        let mut output = self.run(script, None, SHORT_TIMEOUT)?;
        if output.code == 0 {
            let is_root = output.stdout.trim() == "root";
            return Ok(if is_root { Privilege::Root } else { Privilege::Sudo });
        }
        let destination = &self.machine.destination;
        let mut attempts = if self.password_file.is_some() { 1 } else { PASSWORD_ATTEMPTS };
        while !messages::is_sudo_denied(&output) {
            if attempts == 0 {
                let message = format!("`sudo` on `{destination}` did not accept the password");
                return Err(messages::with_output(message, &output.stderr, ""));
            }
            attempts -= 1;
            let password = self.read_password()?;
            let check = format!("{SUDO_WITH_PASSWORD} true");
            output = self.stream(&check, Some(as_input(&password)), SHORT_TIMEOUT, &mut |_| {})?;
            if output.code == 0 {
                return Ok(Privilege::Password(password));
            }
        }
        Err(messages::no_sudo(destination, self.config.get("user"), &output))
    }

    fn read_password(&self) -> Result<SecretString, Error> {
        let destination = &self.machine.destination;
        let line = match &self.password_file {
            Some(path) => File::open(path)
                .and_then(|file| first_line(&file))
                .map_err(|source| Error::Read { path: path.clone(), source })?,
            None => {
                let terminal = prompt::terminal().map_err(|_| {
                    Error::machine(
                        format!("`sudo` on `{destination}` needs a password"),
                        "run the command in a terminal, or use `--sudo-password-file FILE`",
                    )
                })?;
                let question = format!("sudo password for {destination}: ");
                prompt::ask(&terminal, &question, true, first_line)
                    .map_err(|source| Error::Terminal { what: "the terminal", source })?
            }
        };
        Ok(line.into())
    }
}

fn first_line(file: &File) -> io::Result<String> {
    BufReader::new(file.take(1024)).lines().next().unwrap_or_else(|| Ok(String::new()))
}

fn as_input(password: &SecretString) -> Input {
    Box::new(Cursor::new(format!("{}\n", password.expose_secret())))
}
