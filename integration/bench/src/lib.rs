//! Shared benchmark code: load generation, the clusters under test, and statistics.
//!
//! Start reading at the binaries in `src/bin`; each prints a ratio measured in one run.

pub mod etcd;
pub mod load;
pub mod member;
