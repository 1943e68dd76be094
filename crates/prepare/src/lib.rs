//! Makes a bare host ready to run a node: `smrmgr prepare`.

pub mod protocol;
