//! Reads registry credentials from the terminal or from standard input.

use std::io::{self, BufRead as _, BufReader, Read};

use smr_cli_runtime::{error::Error, prompt};
use smr_pki::SecretString;

/// Maximum input length. Anything longer is probably the wrong file.
const MAX_LENGTH: u64 = 64 << 10;

/// Prompts for the user name.
pub(crate) fn ask_name() -> Result<String, Error> {
    let name = terminal("Username: ", false)?.trim().to_owned();
    if name.is_empty() {
        Err(missing_error("name", "specify it with `--username NAME`"))
    } else {
        Ok(name)
    }
}

/// Prompts for the password without echo.
pub(crate) fn ask() -> Result<SecretString, Error> {
    password(terminal("Password: ", true)?)
}

/// Reads the password from the first line of standard input.
pub(crate) fn from_stdin() -> Result<SecretString, Error> {
    let line = first_line(io::stdin().lock());
    password(line.map_err(|source| Error::Terminal { what: "standard input", source })?)
}

fn password(line: String) -> Result<SecretString, Error> {
    match line.is_empty() {
        true => Err(missing_error("password", "pass it on standard input with `--password-stdin`")),
        false => Ok(SecretString::from(line)),
    }
}

fn missing_error(what: &str, hint: &str) -> Error {
    Error::usage(format!("no {what} was given"), hint)
}

fn terminal(question: &str, hidden: bool) -> Result<String, Error> {
    let failed = |source| Error::Terminal { what: "the terminal", source };
    // Prompting needs a terminal.
    let terminal = prompt::terminal().map_err(|_| {
        let hint = "use `--username NAME --password-stdin` in scripts";
        Error::usage("cannot prompt without a terminal", hint)
    })?;
    prompt::ask(&terminal, question, hidden, |from| first_line(from)).map_err(failed)
}

fn first_line(from: impl Read) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(from.take(MAX_LENGTH)).read_line(&mut line)?;
    line.truncate(line.trim_end_matches(['\r', '\n']).len());
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_with_all_its_spaces() {
        assert_eq!(first_line(&b" a b \r\nc"[..]).unwrap(), " a b ");
        assert!(password(first_line(&b"\n"[..]).unwrap()).is_err());
    }
}
