//! Why something could not be done with a repository.

use std::{io, path::PathBuf, time::Duration};

/// Why something could not be done with a repository.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server does not answer.
    #[error("`{address}` cannot be reached: {why}")]
    Unreachable {
        /// The repository.
        address: String,
        /// What the network said.
        why: String,
    },
    /// The server is overloaded, limits the rate of requests, or has a fault of its own.
    #[error("`{address}` is busy (status {status})")]
    Busy {
        /// The repository.
        address: String,
        /// The HTTP status, with its name.
        status: String,
        /// The delay that its `Retry-After` header asks for.
        retry_after: Option<Duration>,
    },
    /// It took too long.
    #[error("`{address}` did not finish within {seconds} s")]
    TimedOut {
        /// The repository.
        address: String,
        /// The limit.
        seconds: u64,
    },
    /// More than is taken.
    #[error(
        "`{address}` sends more than {limit} MiB; name a smaller repository, or raise `gitops.fetch_limit` in smr.toml"
    )]
    TooLarge {
        /// The repository.
        address: String,
        /// The limit.
        limit: u64,
    },
    /// Nobody is let in without, or with these, credentials.
    #[error("`{address}` does not let {who} in; {remedy}")]
    Unauthorized {
        /// The repository.
        address: String,
        /// Who asked.
        who: String,
        /// What to do.
        remedy: &'static str,
    },
    /// The server knows no such repository, or does not tell.
    #[error("there is no repository at `{address}`, or it is hidden from whoever asks")]
    NoRepository {
        /// The repository.
        address: String,
    },
    /// Whoever answers does not speak Git.
    #[error("`{address}` answers, but not as a Git server ({why})")]
    NotGit {
        /// The repository.
        address: String,
        /// What it said.
        why: String,
    },
    /// An SSH server shows another key than before.
    #[error(
        "`{host}` shows another host key than before ({found}, not {known}): somebody may be in between; if the \
         server was given a new key, set `hostKey` to it"
    )]
    HostKeyChanged {
        /// The server.
        host: String,
        /// Fingerprint of the key from before.
        known: String,
        /// Fingerprint of the one it shows.
        found: String,
    },
    /// A private key that cannot be used.
    #[error("the private key cannot be used: {why}")]
    Key {
        /// Why.
        why: String,
    },
    /// What the server said when it refused.
    #[error("`{address}` refuses: {said}")]
    Refused {
        /// The repository.
        address: String,
        /// Its words.
        said: String,
    },
    /// There are no commits.
    #[error("the repository at `{address}` is empty")]
    Empty {
        /// The repository.
        address: String,
    },
    /// No branch, tag or commit of that name.
    #[error("`{address}` has no branch, tag or commit `{revision}`; it has {known}")]
    NoRevision {
        /// The repository.
        address: String,
        /// What was looked for.
        revision: String,
        /// Some of its branches.
        known: String,
    },
    /// Only a branch can be pushed to.
    #[error("`{revision}` is no branch: only a branch can be changed")]
    NoBranch {
        /// What it is.
        revision: String,
    },
    /// Somebody else has pushed since.
    #[error("branch `{branch}` was changed by somebody else meanwhile")]
    Moved {
        /// The branch.
        branch: String,
    },
    /// The server did not take what was pushed.
    #[error("`{address}` does not take the change: {said}")]
    Rejected {
        /// The repository.
        address: String,
        /// Its words.
        said: String,
    },
    /// There is no such directory in the commit.
    #[error("there is no directory `{directory}` in commit {commit}")]
    NoDirectory {
        /// The directory.
        directory: String,
        /// The commit, shortened.
        commit: String,
    },
    /// A link that leads out of the repository.
    #[error("`{path}` is a link to `{target}`, which is not in the repository")]
    LeadsOut {
        /// The link.
        path: String,
        /// What it says.
        target: String,
    },
    /// More files than are read.
    #[error("`{directory}` has more than {limit}; name the directory with the definitions")]
    TooManyFiles {
        /// The directory.
        directory: String,
        /// The limit, in words.
        limit: String,
    },
    /// An object that nobody writes so large.
    #[error("{what} {id} is larger than {limit} MiB")]
    LargeObject {
        /// What it is.
        what: &'static str,
        /// Its id.
        id: String,
        /// The limit.
        limit: usize,
    },
    /// More names than are read.
    #[error("`{address}` has more branches and tags than fit into {limit} MiB")]
    TooManyNames {
        /// The repository.
        address: String,
        /// The limit.
        limit: u64,
    },
    /// Objects that are damaged, too many, or too large when they are unpacked.
    #[error(
        "`{address}` sends what is not taken: {why}; a file may have {size} MiB when it is unpacked (`gitops.fetch_limit` \
         in smr.toml), and a commit {objects} files and folders"
    )]
    Pack {
        /// The repository.
        address: String,
        /// What the library says.
        why: String,
        /// Largest object, in MiB.
        size: u64,
        /// Most objects.
        objects: usize,
    },
    /// A server that sends its callers elsewhere.
    #[error("`{address}` redirects to `{to}`, {why}; set `repoURL` to the address that is meant")]
    Redirected {
        /// The repository.
        address: String,
        /// Where the server sends us.
        to: String,
        /// Why that is not followed.
        why: &'static str,
    },
    /// Nobody waits for the result any more, or its time is over.
    #[error("the work on the repository was ended")]
    Ended,
    /// A file of the local copy.
    #[error("cannot use `{}`", path.display())]
    Disk {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Anything else that the library says.
    #[error("Git: {0}")]
    Git(String),
}

impl From<git2::Error> for Error {
    fn from(error: git2::Error) -> Self {
        Self::Git(error.message().to_owned())
    }
}
