//! Storage format of objects: definition, metadata and encrypted confidential values.
//!
//! For `containers`, the plain-text part of a record is the masked form shown to viewers. Their
//! lists and watches therefore need no decryption, however many objects there are.

use std::{collections::BTreeMap, io::Write as _};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use jiff::Timestamp;
use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use smr_keyspace::OBJECTS;
use smr_model::{
    Definition, Kind, MASK, ObjectKey, Role, confidential, content_fields, hide_login,
    mask_variables, redact, restore_variables, spec::DataSpec, variable_fields,
};
use smr_placement::{
    AppliedObject, GenerationCause,
    release::{Lineage, RollbackCause},
};
use smr_state::{KeyValue, Revision};
use smr_wire::Object;

use crate::{Cipher, Error, GenerationInputs};

/// The first bytes of compressed values, with which no JSON begins.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// How much of a definition a response reveals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disclosure {
    /// For viewers: confidential kinds, credentials, files and container inputs such as variables
    /// are masked.
    Viewer,
    /// For operators and administrators: values of confidential kinds and credentials are masked.
    Operator,
    /// Everything, for administrators who ask for it.
    Everything,
}

impl Disclosure {
    /// Returns the default disclosure for a role.
    pub fn for_role(role: Role) -> Self {
        if role.may_change() { Self::Operator } else { Self::Viewer }
    }
}

/// A decrypted object with its metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct DecryptedObject {
    /// The applied definition.
    pub definition: Definition,
    /// Unique id that distinguishes objects which had the same key at different times.
    pub uid: String,
    /// Counts changes of the definition, from 1.
    pub generation: u64,
    /// Keyspace revision of the last change.
    pub revision: u64,
    /// Creation time.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
    /// Id of the node that received the apply. Records from old single-node versions have 0, which
    /// means the first member.
    pub home: u64,
    /// Name of the user who last changed it; empty in old records.
    pub updated_by: String,
    /// Inputs of this generation other than the definition.
    pub inputs: GenerationInputs,
    /// What is known about the generations before it.
    pub lineage: Lineage,
    /// Whether a restricted worker has only a part of the definition, from which nothing may be
    /// created.
    pub is_outline: bool,
    /// Revision at which this generation began.
    pub(crate) start: GenerationStart,
}

/// The revision that began a generation. It can be older than [`DecryptedObject::revision`], because
/// records are also rewritten without a new generation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GenerationStart {
    generation: u64,
    revision: Revision,
}

/// The value stored under an object's key. Confidential values are moved out of the definition into
/// a map from JSON pointer to value, which is encrypted and bound to that key.
#[derive(Serialize, Deserialize)]
pub struct StoredRecord {
    pub(crate) uid: String,
    pub(crate) generation: u64,
    pub(crate) created: Timestamp,
    pub(crate) updated: Timestamp,
    #[serde(default)]
    pub(crate) home: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) by: String,
    #[serde(rename = "mark", default, skip_serializing_if = "GenerationInputs::is_empty")]
    pub(crate) inputs: GenerationInputs,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub(crate) lineage: Lineage,
    /// The revision of [`GenerationStart`], if the record has been rewritten since.
    #[serde(default, skip_serializing_if = "is_zero")]
    begun: Revision,
    /// Whether the definition has a mask in place of each encrypted value. Versions that encrypted
    /// only credentials removed the field instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    masked: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    outline: bool,
    /// The definition, without its confidential values.
    pub definition: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "called by serde")]
fn is_zero(revision: &Revision) -> bool {
    *revision == 0
}

impl DecryptedObject {
    /// Returns the key of the object.
    pub fn key(&self) -> ObjectKey {
        self.definition.key()
    }

    /// Returns whether the object's replicas keep their containers.
    pub fn is_kept(&self) -> bool {
        matches!(&self.definition.spec, smr_model::Spec::Containers(spec, _) if spec.keep_container)
    }

    /// Returns the revision at which this generation began. Assignments are compared with it,
    /// because encrypting a record changes its revision but not its generation.
    pub fn generation_revision(&self) -> Revision {
        if self.start.generation == self.generation { self.start.revision } else { self.revision }
    }

    /// Encrypts and serializes the object for storage.
    pub fn encode(&self, cipher: &dyn Cipher) -> Result<Vec<u8>, Error> {
        let start = Some(self.start).filter(|start| start.generation == self.generation);
        let mut record = StoredRecord {
            uid: self.uid.clone(),
            generation: self.generation,
            created: self.created,
            updated: self.updated,
            home: self.home,
            by: self.updated_by.clone(),
            inputs: self.inputs.clone(),
            lineage: self.lineage.clone(),
            begun: start.map_or(0, |start| start.revision),
            masked: false,
            outline: self.is_outline,
            definition: to_value(&self.definition),
            sealed: None,
        };
        record.encrypt(&self.key(), cipher)?;
        Ok(smr_keyspace::encode(&record))
    }

    /// Parses and decrypts a stored value.
    pub fn decode(kv: &KeyValue, cipher: &dyn Cipher) -> Result<Self, Error> {
        let mut record = StoredRecord::decode(kv)?;
        record.decrypt(&kv.key, cipher)?;
        smr_model::htpasswd::unlock(&mut record.definition);
        let definition = serde_json::from_value(record.definition)
            .map_err(|source| Error::Damaged { key: kv.key.clone(), source })?;
        let revision = if record.begun > 0 { record.begun } else { kv.mod_revision };
        Ok(Self {
            definition,
            start: GenerationStart { generation: record.generation, revision },
            uid: record.uid,
            generation: record.generation,
            revision: kv.mod_revision,
            created: record.created,
            updated: record.updated,
            home: record.home,
            updated_by: record.by,
            inputs: record.inputs,
            lineage: record.lineage,
            is_outline: record.outline,
        })
    }
}

impl StoredRecord {
    /// Parses a stored value without decrypting it.
    pub fn decode(kv: &KeyValue) -> Result<Self, Error> {
        Ok(smr_keyspace::decode(kv)?)
    }

    /// Encrypts the definition's confidential values, bound to the object's key.
    fn encrypt(&mut self, key: &ObjectKey, cipher: &dyn Cipher) -> Result<(), Error> {
        let is_compressed = matches!(key.kind, Kind::Configuration | Kind::Resource)
            && DataSpec::deserialize(&self.definition["spec"])
                .is_ok_and(|it| it.is_stored_compressed());

        let mut secrets = Map::new();
        if key.kind == Kind::Containers {
            let unmasked = self.definition.clone();
            mask_for_viewers(&mut self.definition, key.kind);
            let credentials = confidential(key.kind).iter().map(|&pointer| pointer.to_owned());
            for pointer in credentials.chain(variable_fields()) {
                if let Some(value) = unmasked.pointer(&pointer)
                    && self.definition.pointer(&pointer) != Some(value)
                {
                    secrets.insert(pointer, value.clone());
                }
            }
            self.masked = !secrets.is_empty();
        } else {
            for pointer in confidential(key.kind).iter().chain(content_fields(key.kind)) {
                if let Some(value) = take(&mut self.definition, pointer) {
                    secrets.insert((*pointer).to_owned(), value);
                }
            }
        }
        if !secrets.is_empty() {
            let key = OBJECTS.path(key);
            let plain = Value::Object(secrets).to_string().into_bytes();
            let plain = if is_compressed { compress(&plain) } else { plain };
            self.sealed = Some(cipher.encrypt(&key, &plain)?);
        }
        Ok(())
    }

    /// Returns the record fully encrypted, if an older version stored variables or files in plain
    /// text. The generation and its start revision are preserved.
    pub fn encrypt_legacy(
        kv: &KeyValue,
        key: &ObjectKey,
        cipher: &dyn Cipher,
    ) -> Result<Option<Vec<u8>>, Error> {
        let content = content_fields(key.kind);
        if key.kind != Kind::Containers && content.is_empty() {
            return Ok(None);
        }
        let mut record = Self::decode(kv)?;
        let mut redacted = record.definition.clone();
        mask_variables(&mut redacted);
        if redacted == record.definition && content.iter().all(|it| redacted.pointer(it).is_none())
        {
            return Ok(None);
        }
        record.decrypt(&OBJECTS.path(key), cipher)?;
        record.encrypt(key, cipher)?;
        if record.begun == 0 {
            record.begun = kv.mod_revision;
        }
        Ok(Some(smr_keyspace::encode(&record)))
    }

    /// Drops the definition, leaving only the metadata.
    pub fn drop_definition(&mut self) {
        self.definition = Value::Null;
        self.sealed = None;
    }

    /// Decrypts the values bound to `path` and restores them in the definition.
    fn decrypt(&mut self, path: &str, cipher: &dyn Cipher) -> Result<(), Error> {
        let Some(encrypted) = self.sealed.take() else { return Ok(()) };
        let secrets: Map<String, Value> = decrypt_json(path, &encrypted, cipher)?;
        self.masked = false;
        for (pointer, value) in secrets {
            put_back(&mut self.definition, &pointer, value);
        }
        Ok(())
    }

    /// Converts to the API representation, masked according to `disclosure`.
    pub fn into_object(
        mut self,
        key: ObjectKey,
        kv: &KeyValue,
        cipher: &dyn Cipher,
        disclosure: Disclosure,
    ) -> Result<Object, Error> {
        if !(self.masked && disclosure == Disclosure::Viewer) {
            self.decrypt(&kv.key, cipher)?;
            smr_model::htpasswd::unlock(&mut self.definition);
        }
        match disclosure {
            Disclosure::Viewer => mask_for_viewers(&mut self.definition, key.kind),
            Disclosure::Operator => redact(&mut self.definition, key.kind),
            Disclosure::Everything => {}
        }
        smr_model::stored_routes::unlock(&mut self.definition);
        if let Some(spec) = self.definition.get_mut("spec").filter(|_| key.kind == Kind::Containers)
        {
            smr_model::stored_routes::default_verify(spec, false);
        }
        Ok(Object {
            key,
            definition: self.definition,
            generation: self.generation,
            revision: kv.mod_revision,
            created: self.created,
            updated: self.updated,
            service_addresses: BTreeMap::new(),
        })
    }
}

/// Decrypts and parses a value that is bound to the key `path`.
pub fn decrypt_json<T: DeserializeOwned>(
    path: &str,
    encrypted: &str,
    cipher: &dyn Cipher,
) -> Result<T, Error> {
    let plain = cipher.decrypt(path, encrypted)?;
    let plain: &[u8] = plain.expose_secret();

    let value = if plain.starts_with(&GZIP_MAGIC) {
        serde_json::from_reader(std::io::BufReader::new(GzDecoder::new(plain)))
    } else {
        serde_json::from_slice(plain)
    };
    value.map_err(|source| Error::Damaged { key: path.to_owned(), source })
}

fn compress(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}

fn mask_for_viewers(definition: &mut Value, kind: Kind) {
    redact(definition, kind);
    if kind == Kind::Containers {
        mask_variables(definition);
    }
    for pointer in content_fields(kind) {
        let content = definition.pointer_mut(pointer).and_then(Value::as_object_mut);
        content.into_iter().flat_map(|it| it.values_mut()).for_each(|it| *it = MASK.into());
    }
}

/// Serializes a definition to its canonical JSON form.
pub fn to_value(definition: &Definition) -> Value {
    serde_json::to_value(definition).expect("a definition always serializes to JSON")
}

fn take(value: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, name) = pointer.rsplit_once('/')?;
    value.pointer_mut(parent)?.as_object_mut()?.shift_remove(name)
}

fn put_back(definition: &mut Value, pointer: &str, value: Value) {
    if let Some((parent, name)) = pointer.rsplit_once('/')
        && let Some(Value::Object(map)) = definition.pointer_mut(parent)
    {
        map.insert(name.to_owned(), value);
    }
}

/// Replaces masks in a definition with the stored values, so that masked output can be edited and
/// applied again. Returns the first masked path without a stored value.
pub(crate) fn unmask(new: &mut Value, old: Option<&Value>, kind: Kind) -> Option<String> {
    if kind == Kind::Gitops {
        return unmask_repo_url(new, old);
    }
    let missing = confidential(kind).iter().chain(content_fields(kind)).find_map(|pointer| {
        let old = old.and_then(|old| old.pointer(pointer));
        unmask_at(new.pointer_mut(pointer)?, old, &pointer[1..].replace('/', "."))
    });
    match kind {
        Kind::Containers => missing.or_else(|| restore_variables(new, old)),
        _ => missing,
    }
}

/// Unmasks the credentials in a repository URL. The rest of the URL must be unchanged, so that they
/// are never sent to another server.
fn unmask_repo_url(new: &mut Value, old: Option<&Value>) -> Option<String> {
    let url_path = "/spec/repoURL";
    let submitted = new.pointer(url_path).and_then(Value::as_str).map(str::to_owned);
    let before = old.and_then(|old| old.pointer(url_path)?.as_str());
    match before {
        Some(before) if hide_login(before) == submitted => {
            *new.pointer_mut(url_path)? = Value::from(before);
            None
        }
        _ => Some("spec.repoURL".to_owned()),
    }
}

fn unmask_at(new: &mut Value, old: Option<&Value>, path: &str) -> Option<String> {
    match new {
        Value::String(text) if text == MASK => match old {
            Some(old) if old.is_string() => {
                *new = old.clone();
                None
            }
            _ => Some(path.to_owned()),
        },
        Value::Object(map) => map.iter_mut().find_map(|(name, value)| {
            unmask_at(value, old.and_then(|old| old.get(name)), &format!("{path}.{name}"))
        }),
        _ => None,
    }
}

impl From<DecryptedObject> for AppliedObject {
    fn from(object: DecryptedObject) -> Self {
        let cause = match object.rollback() {
            Some(_) => GenerationCause::Rollback,
            None if object.inputs.restart == object.generation => GenerationCause::Restart,
            None => GenerationCause::Change,
        };
        Self {
            cause,
            images: object.inputs.generation_images(&object.definition),
            is_rollback: object.rollback().is_some_and(|it| it.cause == RollbackCause::Request),
            definition: object.definition,
            uid: object.uid,
            generation: object.generation,
            revision: object.revision,
            home: object.home,
            inputs_generation: object.inputs.changed_at,
        }
    }
}
