//! Makes a bare host ready to run a node: `smrmgr prepare`.
