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
    #[error("`{address}` timed out after {seconds} s")]
    TimedOut {
        /// The repository.
        address: String,
        /// The timeout.
        seconds: u64,
    },
    /// The download exceeds the size limit.
    #[error(
        "the download from `{address}` exceeds {limit} MiB; use a smaller repository, or raise `gitops.fetch_limit` \
         in smr.toml"
    )]
    TooLarge {
        /// The repository.
        address: String,
        /// The limit in MiB.
        limit: u64,
    },
    /// Credentials are missing or were rejected.
    #[error("`{address}` denied access to {who}; {remedy}")]
    Unauthorized {
        /// The repository.
        address: String,
        /// A description of the user.
        who: String,
        /// A hint for fixing the problem.
        remedy: &'static str,
    },
    /// The repository does not exist or is hidden from this user.
    #[error("repository `{address}` does not exist or is not visible to this user")]
    NoRepository {
        /// The repository.
        address: String,
    },
    /// The response is not from a Git server.
    #[error("`{address}` did not respond like a Git server ({why})")]
    NotGit {
        /// The repository.
        address: String,
        /// The unexpected status or content type.
        why: String,
    },
    /// The host key of an SSH server differs from the known one.
    #[error(
        "the host key of `{host}` has changed ({found}, expected {known}): this may be a man-in-the-middle attack; if \
         the server has a new key, set `hostKey` to it"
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
    #[error("`{address}` refused the request: {message}")]
    Refused {
        /// The repository.
        address: String,
        /// The server's message.
        message: String,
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
    #[error("`{revision}` is not a branch: changes can only be pushed to a branch")]
    NoBranch {
        /// The requested revision.
        revision: String,
    },
    /// Another client pushed to the branch since it was fetched.
    #[error("branch `{branch}` was updated by another client since it was fetched")]
    BranchMoved {
        /// The branch.
        branch: String,
    },
    /// The server rejected the push.
    #[error("`{address}` rejected the push: {message}")]
    Rejected {
        /// The repository.
        address: String,
        /// The server's message.
        message: String,
    },
    /// The commit has no such directory.
    #[error("directory `{directory}` not found in commit {commit}")]
    NoDirectory {
        /// The directory.
        directory: String,
        /// The abbreviated commit ID.
        commit: String,
    },
    /// A symlink points outside the repository.
    #[error("`{path}` is a symlink to `{target}`, which is not in the repository")]
    SymlinkEscapes {
        /// The path of the symlink.
        path: String,
        /// The target of the symlink.
        target: String,
    },
    /// A directory exceeds the limit on file count, size or depth.
    #[error(
        "`{directory}` has more than {limit}; specify the directory that contains the definitions"
    )]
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
    #[error("the list of branches and tags from `{address}` exceeds {limit} MiB")]
    TooManyRefs {
        /// The repository.
        address: String,
        /// The limit in MiB.
        limit: u64,
    },
    /// A packfile is corrupt, has too many objects, or has one that is too large when inflated.
    #[error(
        "rejected the packfile from `{address}`: {why}; the limits are {size} MiB per unpacked file \
         (`gitops.fetch_limit` in smr.toml) and {objects} files and directories per commit"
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
    #[error("`{address}` redirects to `{to}`, {why}; set `repoURL` to the correct URL")]
    Redirected {
        /// The repository.
        address: String,
        /// The redirect target.
        to: String,
        /// The reason for not following it.
        why: &'static str,
    },
    /// The operation was cancelled, because the caller gave up or timed out.
    #[error("the Git operation was cancelled")]
    Cancelled,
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
