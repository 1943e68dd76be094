//! Generates ids in Docker's format (64 hex digits) and in Swarm's format.

use ring::{digest, rand};

use crate::reply::Failure;

/// Returns a new id.
pub(crate) fn random_id() -> Result<String, Failure> {
    let bytes = rand::generate::<[u8; 32]>(&rand::SystemRandom::new());
    Ok(hex::encode(bytes.map_err(|_| Failure::internal("failed to generate an id"))?.expose()))
}

/// Derives an id from `key`, for a resource without a stored id. All nodes derive the same id.
pub(crate) fn derived_id(key: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, key.as_bytes()))
}

/// Returns a new id in Swarm's format.
pub(crate) fn random_swarm_id() -> Result<String, Failure> {
    Ok(smr_model::docker_names::swarm_id(&random_id()?))
}
