//! An ACME client (RFC 8555) whose orders can be resumed by another process, and the rules for when
//! to order.
//!
//! Start reading at [`Account`], then [`Order`]. The caller stores the account's credentials and an
//! order's URL; every step reads the order's state from the CA, so it can be repeated after a
//! crash. [`Progress`], [`Renewal`] and [`check_limits`] are pure and take the time as an argument.
//!
//! Not here: keys and signing requests (`smr-pki`); storage and answering challenges
//! (`smr-certificates`).
//!
//! Invariants:
//!
//! - Requests use HTTPS, follow no redirects, and are limited in size and time.
//! - A caller that follows [`Progress`] and [`check_limits`] stays within the rate limits of Let's
//!   Encrypt, unless it uses one up for longer than attempts are kept. It never retries before the
//!   time that the CA asked for.

mod account;
mod error;
mod limits;
mod order;
mod renewal;
mod schedule;
mod server;

pub use account::{Account, ExternalAccount};
pub use error::{Error, Problem};
pub use limits::{Attempt, Limit, OrderKind, base_name, check_limits};
pub use order::{Challenge, ChallengeKind, Order};
pub use renewal::{Renewal, Window};
pub use schedule::{Outcome, Progress};
pub use server::{LETS_ENCRYPT, Server, profile_for, staging_directory};
