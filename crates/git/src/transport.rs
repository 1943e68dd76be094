//! How libgit2 talks to servers: through connections of ours, with limits and the TLS of the rest of the program.
//!
//! libgit2 finds the connection by its address, which is a number in a list of open [`Session`]s: neither a password
//! nor the real address is ever in a file or a message of its own. What goes wrong is kept in the session, since the
//! library passes on texts only.

mod http;
mod socket;
mod ssh;

pub use http::authorities;

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    sync::{
        Arc, LazyLock, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use git2::{
    ConfigLevel, ErrorCode,
    transport::{Service, SmartSubtransport, SmartSubtransportStream, Transport},
};
use libgit2_sys::{
    GIT_OPT_SET_PACK_MAX_OBJECT_SIZE, GIT_OPT_SET_PACK_MAX_OBJECTS, git_libgit2_opts,
};
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{Error, Source, address::Scheme};

/// Begin of the addresses that libgit2 is given.
const PREFIX: &str = "smr-session";
/// Most bytes of the names of branches, tags and proposed changes; half a million fit.
const NAMES: u64 = 32 << 20;
/// Size to which a file of a repository may be unpacked, in bytes, unless more may be fetched. Code hosts refuse files
/// above 100 MiB.
const OBJECT: u64 = 128 << 20;
/// Most objects that are taken at once.
const MOST_OBJECTS: usize = 500_000;

static SESSIONS: LazyLock<Mutex<BTreeMap<u64, Arc<Session>>>> = LazyLock::new(Mutex::default);
static NUMBERS: AtomicU64 = AtomicU64::new(1);
static LIBRARY: LazyLock<Result<(), git2::Error>> = LazyLock::new(set_up);

/// One conversation with a server.
pub(crate) struct Session {
    pub(crate) source: Source,
    runtime: Handle,
    deadline: Instant,
    ending: CancellationToken,
    /// Bytes that may still come.
    left: AtomicU64,
    /// Bytes of names that may still come.
    names_left: AtomicU64,
    /// Whether names come now, before anything was asked for.
    is_listing: AtomicBool,
    failure: Mutex<Option<Error>>,
    /// The key that an SSH server has shown.
    host_key: Mutex<Option<String>>,
    /// Where an HTTP server has sent us to.
    moved: Mutex<Option<String>>,
    /// Whether an anonymous HTTP request has failed.
    needs_login: AtomicBool,
}

/// A session as long as it is in the list.
pub(crate) struct Connection {
    number: u64,
    session: Arc<Session>,
}

/// Prepares libgit2, once.
pub(crate) fn prepare() -> Result<(), Error> {
    LIBRARY.as_ref().copied().map_err(|error| Error::Git(error.message().to_owned()))
}

#[expect(
    unsafe_code,
    reason = "settings of a C library; `LIBRARY` makes sure that this runs once, before any use"
)]
fn set_up() -> Result<(), git2::Error> {
    let factory = |remote: &git2::Remote<'_>| {
        let number = remote.url()?.rsplit('/').next().and_then(|it| it.parse::<u64>().ok());
        let sessions = SESSIONS.lock().unwrap_or_else(PoisonError::into_inner);
        let session = number.and_then(|number| sessions.get(&number)).map(Arc::clone);
        let session = session.ok_or_else(|| git2::Error::from_str("the session is over"))?;
        let is_rpc = matches!(session.source.address.scheme, Scheme::Http | Scheme::Https);
        Transport::smart(remote, is_rpc, Subtransport(session))
    };
    unsafe {
        git2::transport::register(PREFIX, factory)?;
        // What a person of this machine has in `.gitconfig` is not meant for the cluster.
        for level in
            [ConfigLevel::Global, ConfigLevel::XDG, ConfigLevel::System, ConfigLevel::ProgramData]
        {
            git2::opts::set_search_path(level, "")?;
        }
        // Nothing in a repository is run, so it may belong to anybody.
        git2::opts::set_verify_owner_validation(false)?;
        git_libgit2_opts(GIT_OPT_SET_PACK_MAX_OBJECTS as _, MOST_OBJECTS);
    }
    Ok(())
}

/// Sets to how many bytes an object may be unpacked: a pack of some kilobytes can say that it has terabytes. The library
/// has one limit for all; those of a node are equal.
#[expect(unsafe_code, reason = "one number of a C library, which `prepare` has set up")]
fn limit_objects(bytes: u64) {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    unsafe { git_libgit2_opts(GIT_OPT_SET_PACK_MAX_OBJECT_SIZE as _, bytes) };
}

impl Connection {
    pub(crate) fn new(source: &Source, ending: &CancellationToken) -> Self {
        limit_objects(source.limits.bytes.max(OBJECT));
        let session = Arc::new(Session {
            source: source.clone(),
            runtime: Handle::current(),
            deadline: Instant::now() + source.limits.time,
            ending: ending.clone(),
            left: AtomicU64::new(source.limits.bytes),
            names_left: AtomicU64::new(NAMES),
            is_listing: AtomicBool::new(true),
            failure: Mutex::default(),
            host_key: Mutex::default(),
            moved: Mutex::default(),
            needs_login: AtomicBool::new(false),
        });
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let mut sessions = SESSIONS.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.insert(number, Arc::clone(&session));
        Self { number, session }
    }

    /// What libgit2 takes for the address.
    pub(crate) fn url(&self) -> String {
        if self.session.source.address.is_file() {
            return self.session.source.address.path.clone();
        }
        format!("{PREFIX}://{}", self.number)
    }

    /// The repository as messages name it.
    pub(crate) fn address(&self) -> String {
        self.session.address()
    }

    /// A pack that the library does not take, and why.
    pub(crate) fn refused_pack(&self, why: &str) -> Error {
        let size = self.session.source.limits.bytes.max(OBJECT) >> 20;
        let (address, why) = (self.address(), why.to_owned());
        Error::Pack { address, why, size, objects: MOST_OBJECTS }
    }

    /// Converts an error of the library that occurred while it talked to the server.
    pub(crate) fn transfer_error(&self, error: git2::Error) -> Error {
        match error.code() {
            ErrorCode::Eof => self.session.unreachable("it closed the connection"),
            _ => error.into(),
        }
    }

    /// The server has told its names; what comes now are objects.
    pub(crate) fn has_listed(&self) {
        self.session.is_listing.store(false, Ordering::Relaxed);
    }

    /// Whether there is time left for what was received.
    pub(crate) fn may_continue(&self) -> bool {
        let Session { ending, deadline, .. } = &*self.session;
        if ending.is_cancelled() {
            self.session.fail(Error::Ended);
        } else if Instant::now() >= *deadline {
            self.session.fail(self.session.timed_out());
        } else {
            return true;
        }
        false
    }

    /// What went wrong: as the session has it, else in the words of the library.
    pub(crate) fn explain(&self, error: Error) -> Error {
        let failure = self.session.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        failure.unwrap_or(error)
    }

    /// The key that an SSH server has shown.
    pub(crate) fn host_key(&self) -> Option<String> {
        self.session.host_key.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        SESSIONS.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.number);
    }
}

impl Session {
    /// The repository as messages name it.
    pub(crate) fn address(&self) -> String {
        self.source.address.to_string()
    }

    /// Waits for something, as long as there is time left.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        let limited = async {
            tokio::select! {
                done = tokio::time::timeout_at(self.deadline, work) => done,
                () = self.ending.cancelled() => Ok(Err(Error::Ended)),
            }
        };
        match self.runtime.block_on(limited) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(self.fail(error)),
            Err(_) => Err(self.fail(self.timed_out())),
        }
    }

    fn timed_out(&self) -> Error {
        Error::TimedOut { address: self.address(), seconds: self.source.limits.time.as_secs() }
    }

    /// Counts what has come.
    pub(crate) fn received(&self, bytes: usize) -> Result<(), Error> {
        let take = |left: u64| left.checked_sub(bytes as u64);
        let update =
            |left: &AtomicU64| left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if self.is_listing.load(Ordering::Relaxed) && update(&self.names_left).is_err() {
            return Err(Error::TooManyNames { address: self.address(), limit: NAMES >> 20 });
        }
        match update(&self.left) {
            Ok(_) => Ok(()),
            Err(_) => {
                let limit = self.source.limits.bytes >> 20;
                Err(Error::TooLarge { address: self.address(), limit })
            }
        }
    }

    /// Keeps what went wrong first; the library gets a sign.
    fn fail(&self, error: Error) -> io::Error {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.get_or_insert(error);
        io::Error::other("the connection failed")
    }

    pub(crate) fn unreachable(&self, why: impl ToString) -> Error {
        Error::Unreachable { address: self.address(), why: why.to_string() }
    }
}

struct Subtransport(Arc<Session>);

impl SmartSubtransport for Subtransport {
    fn action(
        &self,
        _url: &str,
        service: Service,
    ) -> Result<Box<dyn SmartSubtransportStream>, git2::Error> {
        let session = Arc::clone(&self.0);
        let failed = |error: io::Error| git2::Error::from_str(&error.to_string());
        Ok(match session.source.address.scheme {
            Scheme::Http | Scheme::Https => {
                Box::new(http::Exchange::new(session, service).map_err(failed)?)
            }
            Scheme::Ssh => Box::new(ssh::Channel::open(session, program(service)).map_err(failed)?),
            Scheme::Git | Scheme::File => {
                Box::new(socket::Socket::open(session, program(service)).map_err(failed)?)
            }
        })
    }

    fn close(&self) -> Result<(), git2::Error> {
        Ok(())
    }
}

/// The program on the server's side.
fn program(service: Service) -> &'static str {
    match service {
        Service::UploadPackLs | Service::UploadPack => "git-upload-pack",
        Service::ReceivePackLs | Service::ReceivePack => "git-receive-pack",
    }
}
