//! Runs `smrmgr prepare` on a host, and fetches a client certificate from its node.

use std::{
    net::SocketAddr,
    process::Command,
    time::{Duration, SystemTime},
};

use smr_cli_runtime::{
    error::Error,
    prepare::{Facts, Failure, Line, Plan},
};
use smr_pki::{Context, ExportedContext};

use crate::ssh::{Connection, SHORT_TIMEOUT, printable, quote, with_output};

/// Longer than the sum of the host's own timeouts for cloud-init, the apt locks and a package job.
const PREPARE_TIMEOUT: Duration = Duration::from_mins(90);
/// Writes standard input to a new private file, on a tmpfs if possible, and prints its path.
const STORE_PLAN: &str = concat!(
    r#"for d in "$XDG_RUNTIME_DIR" /dev/shm /tmp; do "#,
    r#"[ -d "$d" ] && f=$(mktemp "$d/smr-plan.XXXXXXXX") && break; done; cat > "$f" && echo "$f""#,
);

/// Runs a plan with the host's installed `smrmgr`, and shows its steps and notes.
pub fn run_plan(connection: &Connection, plan: &Plan) -> Result<Facts, Error> {
    Prepare::new(connection, "smrmgr").run(plan)
}

/// A series of calls of `smrmgr prepare` on one host.
pub(super) struct Prepare<'a> {
    connection: &'a Connection,
    program: &'a str,
    /// The notes shown so far. Later calls repeat the same checks, and would otherwise show their
    /// notes again.
    notes: Vec<String>,
    /// Whether any call changed the host.
    pub(super) has_changed: bool,
}

impl<'a> Prepare<'a> {
    pub(super) fn new(connection: &'a Connection, program: &'a str) -> Self {
        Self { connection, program, notes: Vec::new(), has_changed: false }
    }

    pub(super) fn run(&mut self, plan: &Plan) -> Result<Facts, Error> {
        let connection = self.connection;
        // Ask for the `sudo` password before reading the clock. Otherwise the host would count the
        // time spent at the prompt as clock skew.
        connection.become_root()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().ok().map(|it| it.as_secs() as i64);
        // The plan may contain a token, so it must stay off the command line. It is passed in a
        // file, because standard input carries the `sudo` password.
        let json = Plan { now, ..plan.clone() }.to_json();
        let stored = connection.run(STORE_PLAN, Some(json.as_bytes()), SHORT_TIMEOUT)?;
        let file = quote(connection.check("store the plan", stored)?.trim());
        let program = quote(self.program);
        let script = format!("{program} prepare --plan {file}; c=$?; rm -f {file}; exit $c");
        let (mut facts, mut end) = (Facts::default(), None);
        let output =
            connection.stream_as_root(
                &script,
                PREPARE_TIMEOUT,
                &mut |line| match Line::parse(line) {
                    Some(Line::Step(step)) => connection.note(&step),
                    Some(Line::Note(note)) if !self.notes.contains(&note) => {
                        note.lines().take(40).for_each(|line| connection.note(line));
                        self.notes.push(note);
                    }
                    Some(Line::Facts(new)) => facts = new,
                    Some(Line::Failure(failure)) => end = Some(Err(failure)),
                    Some(Line::Done { changed }) => end = Some(Ok(changed)),
                    _ => {}
                },
            )?;
        let destination = &connection.machine().destination;
        match end {
            Some(Ok(has_changed)) => {
                self.has_changed |= has_changed;
                Ok(facts)
            }
            Some(Err(failure)) => Err(host_failure(destination, &failure)),
            None => Err(with_output(
                format!("`smrmgr prepare` on `{destination}` ended with code {}", output.code),
                &output.stderr,
                "run the same command again; if the host's smr has no such command, run `smrctl upgrade` first",
            )),
        }
    }
}

fn host_failure(destination: &str, failure: &Failure) -> Error {
    let mut lines = failure.message.lines().take(60).map(printable);
    let message = format!("on `{destination}`: {}", lines.next().unwrap_or_default());
    let hint: Vec<String> = failure.hint.lines().take(40).map(printable).collect();
    Error::Machine {
        message,
        lines: lines.collect(),
        hint: (!hint.is_empty()).then(|| hint.join("\n")),
    }
}

/// Asks the machine's node to issue an administrator certificate for this client. Returns it as a
/// context that is named after the machine and points at `api`.
pub fn issue_context(connection: &Connection, api: SocketAddr) -> Result<Context, Error> {
    let host = Command::new("uname").arg("-n").output().map(|it| it.stdout).unwrap_or_default();
    let host = String::from_utf8_lossy(&host);
    let user = user_name(&std::env::var("USER").unwrap_or_default(), &host);
    let script = format!("smr user create {user} --role admin --api {}", quote(&api.to_string()));
    let output = connection.run_as_root(&script, SHORT_TIMEOUT)?;
    let exported = connection.check("create a client certificate", output)?;
    let context = ExportedContext::from_parts([exported.trim()])?.decrypt()?;
    // Override the address in the exported context, so that the host cannot redirect this client.
    Ok(context.renamed(&connection.machine().name)?.with_api(&api.to_string())?)
}

/// Returns `USER.HOST`, without the characters that are invalid in a certificate name.
fn user_name(user: &str, host: &str) -> String {
    let part = |text: &str, default: &str| {
        let text: String =
            text.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(30).collect();
        Some(text.trim_matches('-')).filter(|it| !it.is_empty()).unwrap_or(default).to_owned()
    };
    format!("{}.{}", part(user, "admin"), part(host.split('.').next().unwrap_or(""), "client"))
}

#[cfg(test)]
mod tests {
    use smr_cli_runtime::prepare::Code;

    use super::*;

    #[test]
    fn a_failure_of_the_host_keeps_its_lines_but_not_its_control_characters() {
        let failure = Failure::new(Code::Packages, "apt failed\nE: \x1b[1mno", "run:\n  a\r\x07b");
        assert_eq!(
            host_failure("h", &failure).report(),
            "error: on `h`: apt failed\n  E: ?[1mno\nhint: run:\n  a??b\n"
        );
    }

    #[test]
    fn the_user_is_named_after_login_and_computer() {
        assert_eq!(user_name("kim", "lap-top.example.com\n"), "kim.lap-top");
        assert_eq!(user_name("-; ", ""), "admin.client");
    }
}
