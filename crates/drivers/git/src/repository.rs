//! The local clone of a repository.

use std::{
    fs,
    path::{Path, PathBuf},
};

use git2::{
    AutotagOption, Direction, ErrorClass, ErrorCode, FetchOptions, Oid, RemoteCallbacks,
    RepositoryInitOptions,
};
use jiff::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Source,
    resolve::{AdvertisedRef, FetchTarget, resolve},
    transport::{self, Connection},
};

/// Number of packfiles above which the clone is recreated. Every fetch adds one.
const MAX_PACKFILES: usize = 100;
/// The fetch depth for the full history.
const FULL_DEPTH: i32 = i32::MAX;

/// Maximum length in characters of an author name (`MAX_AUTHOR_CHARS`) and a subject line (`MAX_SUBJECT_CHARS`). Both
/// are stored in an object's status and displayed.
const MAX_AUTHOR_CHARS: usize = 100;
const MAX_SUBJECT_CHARS: usize = 300;

/// A bare clone that holds only as much history as was requested.
pub struct Repository {
    pub(crate) inner: git2::Repository,
    pub(crate) dir: PathBuf,
    cancel: CancellationToken,
}

/// The metadata of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    /// The commit ID, as 40 hexadecimal digits.
    pub id: String,
    /// The author's name.
    pub author: String,
    /// The commit time.
    pub time: Timestamp,
    /// The first line of its message.
    pub subject: String,
}

/// The result of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The commit that the revision resolves to.
    pub commit: Commit,
    /// The branch, if the revision names one.
    pub branch: Option<String>,
    /// The host key presented by an SSH server.
    pub host_key: Option<String>,
}

impl Repository {
    /// Opens the clone in `dir`, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory is unusable.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        transport::prepare()?;
        let packs = fs::read_dir(dir.join("objects/pack")).map_or(0, Iterator::count);
        if packs > MAX_PACKFILES * 2 {
            let failed = |source| Error::Disk { path: dir.to_owned(), source };
            fs::remove_dir_all(dir).map_err(failed)?;
        }
        let init = |dir: &Path| {
            let mut options = RepositoryInitOptions::new();
            options.bare(true).mkpath(true).external_template(false);
            git2::Repository::init_opts(dir, &options)
        };
        let inner = match init(dir) {
            Ok(inner) => inner,
            // The clone may be corrupt after a power loss. It is only a cache, so recreate it.
            Err(_) if dir.exists() => {
                let failed = |source| Error::Disk { path: dir.to_owned(), source };
                fs::remove_dir_all(dir).map_err(failed)?;
                init(dir)?
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Self { inner, dir: dir.to_owned(), cancel: CancellationToken::new() })
    }

    /// Makes all operations on this clone fail with [`Error::Cancelled`] soon after `cancel` is
    /// cancelled.
    #[must_use]
    pub fn with_cancellation(self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self }
    }

    pub(crate) fn cancel_token(&self) -> &CancellationToken {
        &self.cancel
    }

    /// Resolves and fetches a branch, tag or commit. An empty revision means the default branch.
    ///
    /// # Errors
    /// Fails if the repository is unreachable, the revision does not exist, or a limit is exceeded.
    pub fn fetch(&self, source: &Source, revision: &str) -> Result<Fetched, Error> {
        let connection = Connection::new(source, &self.cancel);
        let found = self.fetch_over(&connection, source, revision);
        let (id, branch) = found.map_err(|error| connection.take_error_or(error))?;
        Ok(Fetched { commit: self.commit(&id)?, branch, host_key: connection.host_key() })
    }

    fn fetch_over(
        &self,
        connection: &Connection,
        source: &Source,
        revision: &str,
    ) -> Result<(String, Option<String>), Error> {
        let address = source.address.to_string();
        if source.address.is_file() && git2::Repository::open(connection.url()).is_err() {
            return Err(Error::NoRepository { address });
        }
        let mut remote = self.inner.remote_anonymous(&connection.url())?;
        remote.connect(Direction::Fetch).map_err(|error| connection.transfer_error(error))?;
        connection.finish_ref_listing();
        // Skip other refs: code hosts keep one for every pull request.
        let is_meant = |name: &str| {
            matches!(name, "HEAD")
                || ["refs/heads/", "refs/tags/"].iter().any(|prefix| name.starts_with(prefix))
                || name == revision.trim()
        };
        let heads: Vec<AdvertisedRef> = remote
            .list()?
            .iter()
            .filter(|head| is_meant(head.name()))
            .map(|head| AdvertisedRef {
                name: head.name().to_owned(),
                id: head.oid().to_string(),
                target: head.symref_target().map(str::to_owned),
            })
            .collect();
        // libgit2 does not support shallow fetches from local repositories.
        let depth = i32::from(!source.address.is_file());
        let wanted = resolve(&heads, revision, &address)?;
        let (name, id, branch) = match wanted {
            FetchTarget::Named { name, id, branch } => (name, id, branch),
            FetchTarget::Commit(id) => {
                return self.fetch_commit(connection, &mut remote, &id, depth).map(|id| (id, None));
            }
        };
        if !self.has_commit(&id) {
            let suffix = name.strip_prefix("refs/").unwrap_or(&name);
            download(connection, &mut remote, &[format!("+{name}:refs/smr/{suffix}")], depth)?;
        }
        Ok((self.objects()?.commit(oid(&id)?)?.id().to_string(), branch))
    }

    /// Fetches a commit by ID: directly if the server allows it, otherwise by fetching all branches
    /// and tags.
    fn fetch_commit(
        &self,
        connection: &Connection,
        remote: &mut git2::Remote<'_>,
        id: &str,
        depth: i32,
    ) -> Result<String, Error> {
        if id.len() == 40 && !self.has_commit(id) {
            // Not every server allows fetching by commit ID.
            let _ = download(connection, remote, &[format!("+{id}:refs/smr/commits/{id}")], depth);
        }
        let objects = self.objects()?;
        let find = || objects.commit_by_prefix(id).map(|commit| commit.id().to_string());
        if let Ok(found) = find() {
            return Ok(found);
        }
        let everything = ["+refs/heads/*:refs/smr/heads/*", "+refs/tags/*:refs/smr/tags/*"];
        let depth = if depth == 0 { 0 } else { FULL_DEPTH };
        download(connection, remote, &everything.map(str::to_owned), depth)?;
        find().map_err(|_| Error::NoRevision {
            address: connection.address(),
            revision: id.to_owned(),
            known: "no commit with this prefix".to_owned(),
        })
    }

    fn has_commit(&self, id: &str) -> bool {
        let tree = || {
            let objects = self.objects()?;
            objects.tree(objects.commit(oid(id)?)?.tree_id()).map(|tree| tree.id())
        };
        tree().is_ok()
    }

    /// Returns the metadata of a fetched commit.
    ///
    /// # Errors
    /// Fails if the commit has not been fetched.
    pub fn commit(&self, id: &str) -> Result<Commit, Error> {
        let commit = self.objects()?.commit(oid(id)?)?;
        let author = String::from_utf8_lossy(commit.author().name_bytes()).into_owned();
        let message = String::from_utf8_lossy(commit.message_bytes()).into_owned();
        Ok(Commit {
            id: id.to_owned(),
            author: shorten(&author, MAX_AUTHOR_CHARS),
            time: Timestamp::from_second(commit.time().seconds()).unwrap_or_default(),
            subject: shorten(message.lines().next().unwrap_or_default().trim(), MAX_SUBJECT_CHARS),
        })
    }

    /// Returns the directory of the clone.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

pub(crate) fn oid(id: &str) -> Result<Oid, Error> {
    Ok(Oid::from_str(id)?)
}

/// Truncates `text` after `max_chars` characters and marks the cut with an ellipsis.
fn shorten(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn download(
    connection: &Connection,
    remote: &mut git2::Remote<'_>,
    refspecs: &[String],
    depth: i32,
) -> Result<(), Error> {
    let mut callbacks = RemoteCallbacks::new();
    // Called for each object during indexing, which can take much longer than the download.
    callbacks.transfer_progress(|_| connection.may_continue());
    let mut options = FetchOptions::new();
    options.download_tags(AutotagOption::None).update_fetchhead(false);
    options.remote_callbacks(callbacks);
    if depth > 0 {
        options.depth(depth);
    }
    let Err(error) = remote.fetch(refspecs, Some(&mut options), None) else { return Ok(()) };
    match error.class() {
        // The server lacks the `shallow` capability. Fetch the full history under the same limits.
        ErrorClass::Net if error.code() == ErrorCode::Invalid && depth > 0 => {
            download(connection, remote, refspecs, 0)
        }
        ErrorClass::Indexer | ErrorClass::Invalid | ErrorClass::Zlib => {
            Err(connection.refused_pack(error.message()))
        }
        _ => Err(connection.transfer_error(error)),
    }
}
