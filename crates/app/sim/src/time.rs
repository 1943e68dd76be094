//! Simulated time.

/// Milliseconds of simulated time.
pub(crate) type Ms = u64;
