//! Settings resolved from flags and the environment. Commands use only these.

use std::{
    ffi::OsStr,
    fs,
    io::IsTerminal as _,
    path::{Path, PathBuf},
    str::FromStr,
    sync::{Mutex, Once, PoisonError},
    thread::{self, ThreadId},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use smr_client::{Client, Options};
use smr_pki::{Context, ContextStore};

use crate::{args::Global, error::Error, output::Printer};

/// The name the binary was invoked as, which selects the commands and their wording.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persona {
    /// `smr` or any unknown name: the node commands and all client commands.
    Smr,
    /// `smrctl`: the client.
    Smrctl,
    /// `smrmgr`: starts and stops a node, compatible with the original simplecontainer scripts.
    Smrmgr,
}

impl Persona {
    /// Selects the persona from `argv[0]`.
    pub fn from_argv0(argv0: &OsStr) -> Self {
        match Path::new(argv0).file_name().and_then(OsStr::to_str) {
            Some("smrctl") => Self::Smrctl,
            Some("smrmgr") => Self::Smrmgr,
            _ => Self::Smr,
        }
    }

    /// Returns the command name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Smr => "smr",
            Self::Smrctl => "smrctl",
            Self::Smrmgr => "smrmgr",
        }
    }
}

/// Settings shared by all commands.
#[derive(Debug)]
pub struct Settings {
    /// The name the binary was invoked as.
    pub persona: Persona,
    /// Whether this binary can also run a node, unlike the client of its own.
    pub includes_node: bool,
    /// Home directory.
    pub home: PathBuf,
    /// The context store.
    pub contexts: ContextStore,
    /// Context named by flag or environment.
    pub context: Option<String>,
    /// Default group for resources given without one.
    pub group: String,
    /// The explicitly requested group, to which lists are limited.
    pub only_group: Option<String>,
    /// Whether reads are served from the contacted node's local copy.
    pub stale: bool,
    /// The printer for all output.
    pub printer: Printer,
    client: Mutex<Option<(ClientKey, Client)>>,
}

/// The URL, the certificate's serial number and the thread that a client was made for.
type ClientKey = (String, String, ThreadId);

impl Settings {
    /// Builds the settings from the global flags and the environment.
    pub fn new(persona: Persona, global: &Global) -> Self {
        let home = global.home.clone().unwrap_or_else(home);
        Self {
            persona,
            includes_node: false,
            contexts: ContextStore::open(home.join(".smrctl").join("contexts")),
            home,
            context: global.context.clone(),
            group: global.group.clone().unwrap_or_else(|| "default".to_owned()),
            only_group: global.group.clone(),
            stale: global.stale,
            printer: Printer::new(global.color),
            client: Mutex::default(),
        }
    }

    /// Returns the settings of a binary that can, or cannot, also run a node.
    #[must_use]
    pub fn with_node(self, includes_node: bool) -> Self {
        Self { includes_node, ..self }
    }

    /// Returns the selected context, or else the active one.
    pub fn context(&self) -> Result<Context, Error> {
        Ok(match &self.context {
            Some(name) => self.contexts.get(name)?,
            None => self.contexts.current()?,
        })
    }

    /// Returns a client for the context's cluster. If the context's node is down, it connects to
    /// another one. The parts of a command share its connections.
    pub fn client(&self) -> Result<Client, Error> {
        let context = self.context()?;
        // A command may renew its certificate, and each thread has a runtime of its own.
        let serial = context.credentials()?.identity().serial.clone();
        let key = (context.api_url().to_owned(), serial, thread::current().id());

        let mut shared = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        let client = match shared.take().filter(|(known, _)| *known == key) {
            Some((_, client)) => client,
            None => {
                let printer = self.printer;
                let client = Client::with_failover(
                    &context,
                    self.contexts.other_nodes(&context),
                    move |own, other| {
                        printer.note(format_args!("note: {own} is not responding; using {other}"));
                    },
                )?;
                let (contexts, name) = (self.contexts.clone(), context.name().to_owned());
                client.with_change_hook(move || {
                    if contexts.list().is_ok_and(|all| all.len() > 1) {
                        note_context(printer, &name);
                    }
                })
            }
        };
        Ok(shared.insert((key, client)).1.with_stale_reads(self.stale))
    }

    /// Names the cluster before a question. With several contexts, every change does so by itself.
    pub fn name_context(&self) {
        if let Ok(context) = self.context() {
            note_context(self.printer, context.name());
        }
    }

    /// Returns the URL of the context's node, or of another one if that is down. It blocks.
    pub fn responding_url(&self) -> Result<String, Error> {
        let client = self.client()?;
        crate::outcome::block_on(async { Ok(client.responding_url().await.to_owned()) })
    }

    /// Creates a client for exactly the context's node, for commands that act on that node.
    pub fn node_client(&self) -> Result<Client, Error> {
        let client = Client::new(&self.context()?, Options::default())?.with_version_check();
        Ok(client.with_stale_reads(self.stale))
    }

    /// With `--stale`, notes that the output may be out of date.
    pub fn note_stale(&self, client: &Client, revision: Option<u64>) {
        if self.stale {
            self.printer.note(stale_note(client.url(), revision, Timestamp::now()));
        }
    }

    /// Returns a copy that uses the context store in `dir`.
    pub fn with_contexts(&self, dir: &Path) -> Self {
        Self {
            persona: self.persona,
            includes_node: self.includes_node,
            contexts: ContextStore::open(dir),
            home: self.home.clone(),
            context: self.context.clone(),
            group: self.group.clone(),
            only_group: self.only_group.clone(),
            stale: self.stale,
            printer: self.printer,
            client: Mutex::default(),
        }
    }

    /// Returns the sockets on which a node of this machine would serve Docker's API. A node that
    /// may not write to the configured directory uses its data directory.
    pub fn docker_sockets(&self) -> Vec<PathBuf> {
        let file = std::env::var_os("SMR_CONFIG").filter(|path| !path.is_empty());
        let (file, host) = (file.unwrap_or_else(|| smr_config::DEFAULT_PATH.into()), self.host());
        // Users who may use the socket often cannot read the file.
        let config = smr_config::Config::load(Path::new(&file), &host);
        let config = config.unwrap_or_else(|_| smr_config::Config::defaults(&host));
        vec![config.docker_api.socket, config.data.dir.join("docker.sock")]
    }

    /// Returns the host facts that configuration defaults depend on.
    pub fn host(&self) -> smr_config::Host {
        let hostname = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let own = i32::try_from(std::process::id()).ok().and_then(smr_engine::container_of);
        let hostname = host_name(hostname.trim(), own.as_deref());
        smr_config::Host { hostname: hostname.to_owned(), home: self.home.clone() }
    }
}

/// Names the context, once in a command.
fn note_context(printer: Printer, name: &str) {
    static NOTED: Once = Once::new();
    NOTED.call_once(|| printer.note(format_args!("context: {name}")));
}

/// Returns the host name. A container's default host name is its id, which changes whenever it is
/// recreated, so `node-1` is used instead.
fn host_name<'a>(hostname: &'a str, container: Option<&str>) -> &'a str {
    match container {
        Some(id) if !hostname.is_empty() && id.starts_with(hostname) => "node-1",
        _ => hostname,
    }
}

/// Formats the note for a response from a node's local copy.
fn stale_note(url: &str, revision: Option<u64>, now: Timestamp) -> String {
    let revision = revision.map(|revision| format!(", revision {revision}")).unwrap_or_default();
    format!(
        "note: stale read from the node at {url}{revision}, read at {now:.0}; it may be out of date"
    )
}

/// Returns the home directory from `HOME`, or from `/etc/passwd` (services have no `HOME`).
pub fn home() -> PathBuf {
    if let Some(home) = std::env::var_os("HOME").filter(|home| !home.is_empty()) {
        return home.into();
    }
    let uid = rustix::process::getuid().as_raw().to_string();
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let entry = passwd.lines().map(|line| line.split(':').collect::<Vec<_>>());
    let mut homes = entry.filter(|fields| fields.get(2) == Some(&uid.as_str()));
    homes.next().and_then(|fields| fields.get(5).map(PathBuf::from)).unwrap_or_else(|| "/".into())
}

/// Returns whether standard error is a terminal, where progress can be redrawn.
pub fn stderr_is_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// A duration argument: `90s`, `5m`, `1h30m`, or a number of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seconds(pub Duration);

impl FromStr for Seconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        duration(text)
            .map(Self)
            .ok_or_else(|| "expected a duration such as `90s`, `5m` or `1h30m`".to_owned())
    }
}

fn duration(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    if let Some((days, rest)) = text.split_once('d')
        && let Ok(days) = days.parse::<u16>()
    {
        let rest = if rest.is_empty() { Some(Duration::ZERO) } else { duration(rest) };
        return Some(Duration::from_hours(24) * days.into() + rest?);
    }
    text.parse::<SignedDuration>().ok()?.try_into().ok()
}

/// A point in the past, given as an age (`10m`) or a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// A time relative to now.
    Ago(Duration),
    /// An absolute time.
    At(Timestamp),
}

impl Since {
    /// Returns the Unix time in seconds.
    pub fn seconds(self, now: Timestamp) -> i64 {
        match self {
            Self::Ago(age) => now.as_second().saturating_sub(age.as_secs().cast_signed()),
            Self::At(time) => time.as_second(),
        }
    }
}

impl FromStr for Since {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let age = duration(text).map(Self::Ago);
        age.or_else(|| past_time(text, &jiff::ZonedDateTime::now()).map(Self::At)).ok_or_else(
            || {
                "expected an age such as `10m` or a time such as `03:15` or `2026-01-31T10:00:00Z`"
                    .into()
            },
        )
    }
}

/// Parses a time. Without an offset it is local, and without a date it is the latest that is past.
fn past_time(text: &str, now: &jiff::ZonedDateTime) -> Option<Timestamp> {
    let local = || {
        let time = text.parse().ok().or_else(|| {
            let time = text.parse::<jiff::civil::Time>().ok().filter(|_| text.contains(':'))?;
            let date = if time > now.time() { now.date().yesterday().ok()? } else { now.date() };
            Some(date.to_datetime(time))
        })?;
        now.time_zone().to_timestamp(time).ok()
    };
    text.parse().ok().or_else(local)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_an_offset_is_local_and_past() {
        let now = "2027-01-02T12:00+09:00[+09:00]".parse().unwrap();
        for (text, expected) in [
            ("10:00", "2027-01-02T01:00:00Z"),
            ("23:00:05", "2027-01-01T14:00:05Z"),
            ("2027-01-02", "2027-01-01T15:00:00Z"),
            ("2027-01-01 12:00", "2027-01-01T03:00:00Z"),
            ("2027-01-01T12:00:00Z", "2027-01-01T12:00:00Z"),
        ] {
            assert_eq!(past_time(text, &now).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn the_name_of_the_program_decides() {
        assert_eq!(Persona::from_argv0(OsStr::new("/usr/bin/smrctl")), Persona::Smrctl);
        assert_eq!(Persona::from_argv0(OsStr::new("smrmgr")), Persona::Smrmgr);
        assert_eq!(Persona::from_argv0(OsStr::new("./smr")), Persona::Smr);
        assert_eq!(Persona::from_argv0(OsStr::new("")), Persona::Smr);
    }

    #[test]
    fn a_container_id_is_not_used_as_node_name() {
        assert_eq!(host_name("3c5f0c8f0d6e", Some("3c5f0c8f0d6e5fd1")), "node-1");
        assert_eq!(host_name("web-7", Some("3c5f0c8f0d6e5fd1")), "web-7");
        assert_eq!(host_name("3c5f0c8f0d6e", None), "3c5f0c8f0d6e");
    }

    #[test]
    fn human_readable_durations_are_parsed() {
        let seconds = |text: &str| text.parse::<Seconds>().map(|d| d.0.as_secs()).ok();
        assert_eq!(seconds("90"), Some(90));
        assert_eq!(seconds("90s"), Some(90));
        assert_eq!(seconds("5m"), Some(300));
        assert_eq!(seconds("1h30m"), Some(5400));
        assert_eq!(seconds("2d"), Some(172_800));
        assert_eq!(seconds("1d12h"), Some(129_600));
        assert_eq!(seconds("-5m"), None);
        assert_eq!(seconds("soon"), None);
    }

    #[test]
    fn a_stale_read_note_has_node_revision_and_time() {
        let now: Timestamp = "2026-01-31T10:00:00Z".parse().unwrap();
        assert_eq!(
            stale_note("https://a:1", Some(7), now),
            "note: stale read from the node at https://a:1, revision 7, read at \
             2026-01-31T10:00:00Z; it may be out of date"
        );
        assert!(stale_note("u", None, now).contains("at u, read"));
    }

    #[test]
    fn since_is_an_age_or_a_time() {
        let now: Timestamp = "2026-01-31T10:00:00Z".parse().unwrap();
        let since = |text: &str| text.parse::<Since>().unwrap().seconds(now);
        assert_eq!(since("10m"), now.as_second() - 600);
        assert_eq!(since("2026-01-31T09:59:00Z"), now.as_second() - 60);
    }
}
