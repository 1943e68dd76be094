//! Size-checked access to Git objects. A megabyte of packfile can inflate to a gigabyte, so each
//! object's size is checked before it is inflated.

use git2::{Object, ObjectType, Odb, Oid, Repository as Inner};

use crate::{Error, Repository};

/// Maximum size of a commit or tag in bytes, including message, signature and parents.
const MAX_COMMIT_BYTES: usize = 4 << 20;
/// Maximum size of a tree object in bytes; enough for 20,000 long names.
const MAX_TREE_BYTES: usize = 8 << 20;
/// Maximum length of a chain of nested tags.
const MAX_TAG_DEPTH: usize = 10;

/// An object reader that enforces size limits.
pub(crate) struct Objects<'r> {
    inner: &'r Inner,
    odb: Odb<'r>,
}

impl Repository {
    pub(crate) fn objects(&self) -> Result<Objects<'_>, Error> {
        Ok(Objects { inner: &self.inner, odb: self.inner.odb()? })
    }
}

impl<'r> Objects<'r> {
    /// Returns the inflated size of an object.
    pub(crate) fn size(&self, id: Oid) -> Result<usize, Error> {
        Ok(self.odb.read_header(id)?.0)
    }

    /// Loads a commit, tag or tree. Blobs have separate limits.
    fn find(&self, id: Oid) -> Result<Object<'r>, Error> {
        let (size, kind) = self.odb.read_header(id)?;
        let (limit, what) = match kind {
            ObjectType::Tree => (MAX_TREE_BYTES, "directory"),
            ObjectType::Tag => (MAX_COMMIT_BYTES, "tag"),
            ObjectType::Commit => (MAX_COMMIT_BYTES, "commit"),
            _ => return Err(Error::Git(format!("object {id} is a file, not a commit"))),
        };
        if size > limit {
            return Err(Error::LargeObject { what, id: id.to_string(), limit: limit >> 20 });
        }
        Ok(self.inner.find_object(id, Some(kind))?)
    }

    /// Returns the contents of a blob. The caller must have checked its [`size`](Self::size).
    pub(crate) fn file(&self, id: Oid) -> Result<Vec<u8>, Error> {
        Ok(self.inner.find_blob(id)?.content().to_vec())
    }

    /// Loads a tree.
    pub(crate) fn tree(&self, id: Oid) -> Result<git2::Tree<'r>, Error> {
        let wrong_type = |_| Error::Git(format!("object {id} is not a directory"));
        self.find(id)?.into_tree().map_err(wrong_type)
    }

    /// Loads a commit, peeling tags.
    pub(crate) fn commit(&self, id: Oid) -> Result<git2::Commit<'r>, Error> {
        let mut next = id;
        for _ in 0..=MAX_TAG_DEPTH {
            let object = self.find(next)?;
            match object.as_tag() {
                Some(tag) => next = tag.target_id(),
                None => {
                    let wrong_type = |_| Error::Git(format!("object {id} is not a commit"));
                    return object.into_commit().map_err(wrong_type);
                }
            }
        }
        Err(Error::Git(format!("tag {id} is nested more than {MAX_TAG_DEPTH} levels deep")))
    }

    /// Loads the commit with this ID prefix, which must be unambiguous.
    pub(crate) fn commit_by_prefix(&self, prefix: &str) -> Result<git2::Commit<'r>, Error> {
        let id = self.odb.exists_prefix(Oid::from_str(prefix)?, prefix.len())?;
        self.commit(id)
    }
}
