//! Committing and pushing file changes to a branch.

use std::cell::RefCell;

use git2::{
    ErrorCode, FileMode, PushOptions, RemoteCallbacks, Signature, build::TreeUpdateBuilder,
};

use crate::{Commit, Error, Repository, Source, repository::oid, transport::Connection};

/// The new contents of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The path in the repository.
    pub path: String,
    /// The new contents.
    pub bytes: Vec<u8>,
}

/// The author and committer of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author {
    /// Name.
    pub name: String,
    /// Email address.
    pub email: String,
}

impl Repository {
    /// Commits changes on top of the fetched commit `base` and pushes them to `branch`.
    ///
    /// # Errors
    /// [`Error::BranchMoved`] if another client pushed first. The caller should fetch and retry.
    pub fn push(
        &self,
        source: &Source,
        branch: &str,
        base: &str,
        changes: &[Change],
        author: &Author,
        message: &str,
    ) -> Result<Commit, Error> {
        let parent = self.objects()?.commit(oid(base)?)?;
        let tree = parent.tree()?;
        let mut update = TreeUpdateBuilder::new();
        for change in changes {
            let mode = match tree.get_path(change.path.as_ref()).map(|entry| entry.filemode()) {
                Ok(0o100_755) => FileMode::BlobExecutable,
                _ => FileMode::Blob,
            };
            update.upsert(change.path.as_str(), self.inner.blob(&change.bytes)?, mode)?;
        }
        let tree = self.inner.find_tree(update.create_updated(&self.inner, &tree)?)?;
        let signature = Signature::now(&author.name, &author.email)?;
        let id = self.inner.commit(None, &signature, &signature, message, &tree, &[&parent])?;
        let local = format!("refs/smr/push/{branch}");
        self.inner.reference(&local, id, true, "")?;
        let connection = Connection::new(source, self.cancel_token());
        match self.push_over(&connection, source, branch, &local) {
            Ok(()) => self.commit(&id.to_string()),
            // The rejection reason is free text, so check whether the branch has moved.
            Err(Error::Rejected { address, message: reason }) => {
                let now = self.fetch(source, &format!("refs/heads/{branch}"))?.commit.id;
                if now == base {
                    return Err(Error::Rejected { address, message: reason });
                }
                Err(Error::BranchMoved { branch: branch.to_owned() })
            }
            Err(error) => Err(connection.take_error_or(error)),
        }
    }

    fn push_over(
        &self,
        connection: &Connection,
        source: &Source,
        branch: &str,
        local: &str,
    ) -> Result<(), Error> {
        let mut remote = self.inner.remote_anonymous(&connection.url())?;
        let rejection = RefCell::new(None);
        let mut callbacks = RemoteCallbacks::new();
        callbacks.push_update_reference(|_, reason| {
            if let Some(reason) = reason {
                *rejection.borrow_mut() = Some(reason.to_owned());
            }
            Ok(())
        });
        let mut options = PushOptions::new();
        options.remote_callbacks(callbacks);
        let result = remote.push(&[format!("{local}:refs/heads/{branch}")], Some(&mut options));
        drop(options);
        match (result, rejection.into_inner()) {
            (Err(error), _) if error.code() == ErrorCode::NotFastForward => {
                Err(Error::BranchMoved { branch: branch.to_owned() })
            }
            (Err(error), _) => Err(error.into()),
            (Ok(()), Some(reason)) => {
                Err(Error::Rejected { address: source.address.to_string(), message: reason })
            }
            (Ok(()), None) => Ok(()),
        }
    }
}
