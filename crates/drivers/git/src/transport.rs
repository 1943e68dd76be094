//! A custom libgit2 transport that enforces limits and uses the program's own TLS stack.
//!
//! libgit2 only sees a placeholder URL with the number of an open [`Session`], so neither a
//! password nor the real URL ends up in its files or messages. Errors are stored in the session,
//! because libgit2 only propagates strings.

mod http;
mod socket;
mod ssh;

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

/// The scheme of the placeholder URLs given to libgit2.
const URL_SCHEME: &str = "smr-session";
/// Maximum size of the ref advertisement in bytes; enough for half a million refs.
const MAX_REF_BYTES: u64 = 32 << 20;
/// Maximum inflated size of an object in bytes, unless the fetch limit is higher. Code hosts reject
/// files above 100 MiB.
const MAX_OBJECT_BYTES: u64 = 128 << 20;
/// Maximum number of objects in a packfile.
const MAX_OBJECTS: usize = 500_000;

static SESSIONS: LazyLock<Mutex<BTreeMap<u64, Arc<Session>>>> = LazyLock::new(Mutex::default);
static NUMBERS: AtomicU64 = AtomicU64::new(1);
static LIBRARY: LazyLock<Result<(), git2::Error>> = LazyLock::new(set_up);

/// The state of one fetch or push.
pub(crate) struct Session {
    pub(crate) source: Source,
    runtime: Handle,
    deadline: Instant,
    cancel: CancellationToken,
    /// The remaining download budget in bytes.
    bytes_left: AtomicU64,
    /// The remaining budget for the ref advertisement in bytes.
    ref_bytes_left: AtomicU64,
    /// Whether the ref advertisement is still being received.
    is_listing: AtomicBool,
    failure: Mutex<Option<Error>>,
    /// The host key presented by an SSH server.
    host_key: Mutex<Option<String>>,
    /// The base URL after HTTP redirects.
    redirected_base: Mutex<Option<String>>,
    /// Whether an anonymous HTTP request has failed.
    needs_login: AtomicBool,
}

/// A guard that keeps a session registered until it is dropped.
pub(crate) struct Connection {
    number: u64,
    session: Arc<Session>,
}

/// Initializes libgit2 on the first call.
pub(crate) fn prepare() -> Result<(), Error> {
    LIBRARY.as_ref().copied().map_err(|error| Error::Git(error.message().to_owned()))
}

fn open_transport<'r>(remote: &'r git2::Remote<'_>) -> Result<Transport<'r>, git2::Error> {
    let number = remote.url()?.rsplit('/').next().and_then(|it| it.parse::<u64>().ok());
    let sessions = SESSIONS.lock().unwrap_or_else(PoisonError::into_inner);
    let session = number.and_then(|number| sessions.get(&number)).map(Arc::clone);
    let session = session.ok_or_else(|| git2::Error::from_str("the session is closed"))?;
    let is_rpc = matches!(session.source.address.scheme, Scheme::Http | Scheme::Https);
    Transport::smart(remote, is_rpc, Subtransport(session))
}

#[expect(
    unsafe_code,
    reason = "sets libgit2 options; `LIBRARY` ensures that this runs once, before any use"
)]
fn set_up() -> Result<(), git2::Error> {
    unsafe {
        git2::transport::register(URL_SCHEME, open_transport)?;
        // Ignore the host's Git configuration: it is not meant for the cluster.
        for level in [ConfigLevel::Global, ConfigLevel::XDG, ConfigLevel::System] {
            git2::opts::set_search_path(level, "")?;
        }
        // Nothing in a repository is executed, so its owner does not matter.
        git2::opts::set_verify_owner_validation(false)?;
        git_libgit2_opts(GIT_OPT_SET_PACK_MAX_OBJECTS as _, MAX_OBJECTS);
    }
    Ok(())
}

/// Sets the maximum inflated object size: a packfile of a few kilobytes can claim terabytes. The
/// setting is global in libgit2, but all sessions of a node use the same limit.
#[expect(unsafe_code, reason = "sets a libgit2 option after `prepare` has initialized it")]
fn limit_objects(bytes: u64) {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    unsafe { git_libgit2_opts(GIT_OPT_SET_PACK_MAX_OBJECT_SIZE as _, bytes) };
}

impl Connection {
    pub(crate) fn new(source: &Source, cancel: &CancellationToken) -> Self {
        limit_objects(source.limits.bytes.max(MAX_OBJECT_BYTES));
        let session = Arc::new(Session {
            source: source.clone(),
            runtime: Handle::current(),
            deadline: Instant::now() + source.limits.time,
            cancel: cancel.clone(),
            bytes_left: AtomicU64::new(source.limits.bytes),
            ref_bytes_left: AtomicU64::new(MAX_REF_BYTES),
            is_listing: AtomicBool::new(true),
            failure: Mutex::default(),
            host_key: Mutex::default(),
            redirected_base: Mutex::default(),
            needs_login: AtomicBool::new(false),
        });
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let mut sessions = SESSIONS.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.insert(number, Arc::clone(&session));
        Self { number, session }
    }

    /// Returns the URL to pass to libgit2.
    pub(crate) fn url(&self) -> String {
        if self.session.source.address.is_file() {
            return self.session.source.address.path.clone();
        }
        format!("{URL_SCHEME}://{}", self.number)
    }

    /// Returns the redacted URL for messages.
    pub(crate) fn address(&self) -> String {
        self.session.address()
    }

    /// Builds the error for a packfile that libgit2 rejected.
    pub(crate) fn refused_pack(&self, why: &str) -> Error {
        let size = self.session.source.limits.bytes.max(MAX_OBJECT_BYTES) >> 20;
        let (address, why) = (self.address(), why.to_owned());
        Error::Pack { address, why, size, objects: MAX_OBJECTS }
    }

    /// Converts a libgit2 error that occurred during a transfer.
    pub(crate) fn transfer_error(&self, error: git2::Error) -> Error {
        let source = &self.session.source;
        let has_login = matches!(source.credentials, crate::Credentials::Password { .. })
            || source.address.password.is_some()
            || (!source.address.user.is_empty() && self.address().starts_with("http"));

        match error.code() {
            ErrorCode::Eof => self.session.unreachable("the server closed the connection"),
            // libgit2 quotes the server, which may repeat the password, and errors are stored for viewers.
            _ if has_login && error.class() == git2::ErrorClass::Net => Error::Refused {
                address: self.address(),
                message: "it reported an error; `git fetch` with the same login shows it"
                    .to_owned(),
            },
            _ => error.into(),
        }
    }

    /// Marks the end of the ref advertisement; objects follow.
    pub(crate) fn finish_ref_listing(&self) {
        self.session.is_listing.store(false, Ordering::Relaxed);
    }

    /// Returns whether to continue. Records an error if cancelled or past the deadline.
    pub(crate) fn may_continue(&self) -> bool {
        let Session { cancel, deadline, .. } = &*self.session;
        if cancel.is_cancelled() {
            self.session.fail(Error::Cancelled);
        } else if Instant::now() >= *deadline {
            self.session.fail(self.session.timed_out());
        } else {
            return true;
        }
        false
    }

    /// Returns the error recorded in the session, falling back to `error`.
    pub(crate) fn take_error_or(&self, error: Error) -> Error {
        let failure = self.session.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        failure.unwrap_or(error)
    }

    /// Returns the host key presented by an SSH server.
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
    /// Returns the redacted URL for messages.
    pub(crate) fn address(&self) -> String {
        self.source.address.to_string()
    }

    /// Blocks on `work` until it finishes, the deadline passes or the session is cancelled.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        let limited = async {
            tokio::select! {
                done = tokio::time::timeout_at(self.deadline, work) => done,
                () = self.cancel.cancelled() => Ok(Err(Error::Cancelled)),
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

    /// Charges received bytes against the limits.
    pub(crate) fn charge_received(&self, bytes: usize) -> Result<(), Error> {
        let take = |left: u64| left.checked_sub(bytes as u64);
        let update = |left: &AtomicU64| left.try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if self.is_listing.load(Ordering::Relaxed) && update(&self.ref_bytes_left).is_err() {
            return Err(Error::TooManyRefs { address: self.address(), limit: MAX_REF_BYTES >> 20 });
        }
        match update(&self.bytes_left) {
            Ok(_) => Ok(()),
            Err(_) => {
                let limit = self.source.limits.bytes >> 20;
                Err(Error::TooLarge { address: self.address(), limit })
            }
        }
    }

    /// Records the first error of the session and returns a generic one for libgit2.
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

/// Returns the name of the server-side program for a service.
fn program(service: Service) -> &'static str {
    match service {
        Service::UploadPackLs | Service::UploadPack => "git-upload-pack",
        Service::ReceivePackLs | Service::ReceivePack => "git-receive-pack",
    }
}
