//! The `smrctl machine` commands: hosts over SSH, and virtual machines.
