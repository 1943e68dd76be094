//! Pushing, pulling and signing packs in OCI registries.
//!
//! Start reading at [`Client`], which talks to one registry; the pack operations are in
//! `client/packs.rs`. A [`Reference`] locates a pack, [`CredentialFiles`] provides credentials,
//! [`PrivateKey`] signs and [`TrustedKey`] verifies. A [`Bundle`] lets one machine pull a pack and
//! another verify it.
//!
//! Not here: the meaning of a pack (`smr-pack`) and container images, which the engine pulls.
//!
//! Invariants: the same files give the same digest; downloads are verified against their digest; a
//! failed pull leaves nothing behind; credentials are sent only to the registry and its token
//! service, and never appear in messages.

mod archive;
mod bundle;
mod challenge;
mod client;
mod credentials;
mod digest;
mod error;
mod key;
mod layout;
mod manifest;
mod metadata;
mod reference;
mod signature;
mod staging;
mod transport;

pub use archive::{Access, BadArchive, PackedFile, is_archive, unpack};
pub use bundle::Bundle;
pub use client::{
    Client, Inspection, Pulled, Pushed, RawManifest, Verdict, Verification, versions_of,
};
pub use credentials::{Credential, CredentialFiles, forget, store};
pub use digest::{Digest, NotADigest};
pub use error::{Cause, Error, HelperFailure};
pub use key::{KeyError, PrivateKey, PublicKey};
pub use manifest::{Descriptor, Manifest};
pub use metadata::PackMetadata;
pub use reference::{
    DEFAULT_REGISTRY, Reference, ReferenceError, Version, is_loopback, registry_name,
};
pub use signature::{
    Signature, SignatureStatus, Signer, TrustedKey, is_signed_by, sign, verify_signatures,
};
pub use transport::Options;

/// Maximum size of a manifest in bytes.
pub const MANIFEST_LIMIT: u64 = 4 << 20;
/// Maximum compressed size of a pack in bytes.
pub const PACK_LIMIT: u64 = 64 << 20;
/// Maximum total size of a pack's files in bytes.
pub const UNPACKED_LIMIT: u64 = 256 << 20;
/// Maximum number of files in a pack.
pub const FILE_LIMIT: usize = 10_000;
