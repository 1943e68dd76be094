//! Errors of repository operations.

use std::{io, path::PathBuf, time::Duration};

/// An error from a repository operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server is unreachable.
    #[error("`{address}` cannot be reached: {why}")]
    Unreachable {
        /// The repository.
        address: String,
        /// The network error.
        why: String,
    },
    /// The server is overloaded, rate-limits requests, or has an internal error.
    #[error("`{address}` is busy (status {status})")]
    Busy {
        /// The repository.
        address: String,
        /// The HTTP status code and reason phrase.
        status: String,
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The operation timed out.
    #[error("`{address}` did not finish within {seconds} s")]
    TimedOut {
        /// The repository.
        address: String,
        /// The timeout.
        seconds: u64,
    },
    /// The download exceeds the size limit.
    #[error(
        "`{address}` sends more than {limit} MiB; name a smaller repository, or raise `gitops.fetch_limit` in smr.toml"
    )]
    TooLarge {
        /// The repository.
        address: String,
        /// The limit in MiB.
        limit: u64,
    },
    /// Credentials are missing or were rejected.
    #[error("`{address}` does not let {who} in; {remedy}")]
    Unauthorized {
        /// The repository.
        address: String,
        /// A description of the user.
        who: String,
        /// A hint for fixing the problem.
        remedy: &'static str,
    },
    /// The repository does not exist or is hidden from this user.
    #[error("there is no repository at `{address}`, or it is hidden from whoever asks")]
    NoRepository {
        /// The repository.
        address: String,
    },
    /// The response is not from a Git server.
    #[error("`{address}` answers, but not as a Git server ({why})")]
    NotGit {
        /// The repository.
        address: String,
        /// The unexpected status or content type.
        why: String,
    },
    /// The host key of an SSH server differs from the known one.
    #[error(
        "`{host}` shows another host key than before ({found}, not {known}): somebody may be in between; if the \
         server was given a new key, set `hostKey` to it"
    )]
    HostKeyChanged {
        /// The server.
        host: String,
        /// The fingerprint of the known key.
        known: String,
        /// The fingerprint of the presented key.
        found: String,
    },
    /// The private key is unusable.
    #[error("the private key cannot be used: {why}")]
    Key {
        /// The reason.
        why: String,
    },
    /// The server refused the request.
    #[error("`{address}` refuses: {said}")]
    Refused {
        /// The repository.
        address: String,
        /// The server's message.
        said: String,
    },
    /// The repository has no commits.
    #[error("the repository at `{address}` is empty")]
    Empty {
        /// The repository.
        address: String,
    },
    /// No branch, tag or commit has this name.
    #[error("`{address}` has no branch, tag or commit `{revision}`; it has {known}")]
    NoRevision {
        /// The repository.
        address: String,
        /// The requested revision.
        revision: String,
        /// Some of the existing branches.
        known: String,
    },
    /// The push target is not a branch.
    #[error("`{revision}` is no branch: only a branch can be changed")]
    NoBranch {
        /// The requested revision.
        revision: String,
    },
    /// Another client pushed to the branch since it was fetched.
    #[error("branch `{branch}` was changed by somebody else meanwhile")]
    Moved {
        /// The branch.
        branch: String,
    },
    /// The server rejected the push.
    #[error("`{address}` does not take the change: {said}")]
    Rejected {
        /// The repository.
        address: String,
        /// The server's message.
        said: String,
    },
    /// The commit has no such directory.
    #[error("there is no directory `{directory}` in commit {commit}")]
    NoDirectory {
        /// The directory.
        directory: String,
        /// The abbreviated commit ID.
        commit: String,
    },
    /// A symlink points outside the repository.
    #[error("`{path}` is a link to `{target}`, which is not in the repository")]
    LeadsOut {
        /// The path of the symlink.
        path: String,
        /// The target of the symlink.
        target: String,
    },
    /// A directory exceeds the limit on file count, size or depth.
    #[error("`{directory}` has more than {limit}; name the directory with the definitions")]
    TooManyFiles {
        /// The directory.
        directory: String,
        /// A description of the limit.
        limit: String,
    },
    /// A commit, tag or tree object is implausibly large.
    #[error("{what} {id} is larger than {limit} MiB")]
    LargeObject {
        /// The object type.
        what: &'static str,
        /// The object ID.
        id: String,
        /// The limit in MiB.
        limit: usize,
    },
    /// The ref advertisement exceeds the size limit.
    #[error("`{address}` has more branches and tags than fit into {limit} MiB")]
    TooManyNames {
        /// The repository.
        address: String,
        /// The limit in MiB.
        limit: u64,
    },
    /// A packfile is corrupt, has too many objects, or has one that is too large when inflated.
    #[error(
        "`{address}` sends what is not taken: {why}; a file may have {size} MiB when it is unpacked (`gitops.fetch_limit` \
         in smr.toml), and a commit {objects} files and folders"
    )]
    Pack {
        /// The repository.
        address: String,
        /// The message from libgit2.
        why: String,
        /// The maximum object size in MiB.
        size: u64,
        /// The maximum number of objects.
        objects: usize,
    },
    /// The server sent a redirect that cannot be followed.
    #[error("`{address}` redirects to `{to}`, {why}; set `repoURL` to the address that is meant")]
    Redirected {
        /// The repository.
        address: String,
        /// The redirect target.
        to: String,
        /// The reason for not following it.
        why: &'static str,
    },
    /// The operation was cancelled, because the caller gave up or timed out.
    #[error("the work on the repository was ended")]
    Ended,
    /// An I/O error in the local clone.
    #[error("cannot use `{}`", path.display())]
    Disk {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Any other libgit2 error.
    #[error("Git: {0}")]
    Git(String),
}

impl From<git2::Error> for Error {
    fn from(error: git2::Error) -> Self {
        Self::Git(error.message().to_owned())
    }
}
