//! Conversions of services.
