//! Secrets and configs.
