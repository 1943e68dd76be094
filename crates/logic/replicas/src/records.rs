//! Read access to stored objects.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Definition, EngineSpec, ObjectKey, Reason, Spec, spec::ContainersSpec};
use smr_state::KeyValue;

/// The node's local copy of the objects. No method blocks.
pub trait Records {
    /// An object with its metadata and decrypted confidential values.
    type Object;

    /// Returns the fields of an object that the controller needs.
    fn view(object: &Self::Object) -> ObjectView<'_>;

    /// Decodes a stored object. Logs the error and returns `None` if it is unreadable.
    fn decode(&self, kv: &KeyValue) -> Option<Self::Object>;

    /// Returns an object at an earlier generation, if that is retained.
    fn at_generation(&self, key: &ObjectKey, generation: u64) -> Option<Self::Object>;

    /// Returns the looked-up objects whose version at `object`'s generation differs from the
    /// current one. A value of `None` means that the version is unavailable.
    ///
    /// # Errors
    ///
    /// Returns the reason that the versions cannot be determined.
    fn lookups_at(
        &self,
        object: &Self::Object,
    ) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Reason>;

    /// Returns a digest that identifies a container spec.
    fn fingerprint(&self, spec: &EngineSpec) -> String;
}

/// The fields of an object that the controller needs.
#[derive(Debug, Clone, Copy)]
pub struct ObjectView<'a> {
    /// The user's definition.
    pub definition: &'a Definition,
    /// Unique id that distinguishes a recreated object from its predecessor.
    pub uid: &'a str,
    /// The generation, incremented on every change.
    pub generation: u64,
    /// The revision at which the generation began.
    pub revision: u64,
    /// Time of the last change.
    pub updated: Timestamp,
    /// Id of the node it was applied at; 0 if unknown.
    pub applied_at: u64,
    /// The generation at which a restart of all replicas was last requested.
    pub restart: u64,
    /// Whether a rollback has stored this generation.
    pub is_rollback: bool,
    /// Known image digests, by reference.
    pub images: &'a BTreeMap<String, String>,
    /// Whether the node has only a part of the definition, from which nothing may be created.
    pub is_outline: bool,
}

impl<'a> ObjectView<'a> {
    pub(crate) fn containers(self) -> Option<&'a ContainersSpec> {
        match &self.definition.spec {
            Spec::Containers(spec, _) => Some(spec),
            _ => None,
        }
    }
}
