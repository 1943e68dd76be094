//! The inputs of the leader's controllers.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_control::Control;

use crate::{probe::PeerProbe, settings::Settings};

/// Dependencies and settings of the leader's controllers.
#[derive(Clone)]
pub struct Options {
    /// The object API of this node, over its store.
    pub control: Control,
    /// Client for pinging other nodes.
    pub pings: Arc<dyn PeerProbe>,
    /// Intervals and timeouts.
    pub settings: Settings,
    /// Additional named controllers to run while this node is the leader. Each receives the term
    /// number.
    pub controllers: Vec<(&'static str, Controller)>,
}

/// A controller from another crate. It runs until it is dropped at the end of the term.
pub type Controller = Arc<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync>;
