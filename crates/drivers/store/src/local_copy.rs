//! The rows that reads and watches use, on a Raft member and on a restricted worker.

use std::sync::Arc;

use smr_state::Meta;

use crate::{applied::Applied, mirror::Mirror};

#[derive(Clone)]
pub(crate) enum LocalCopy {
    Applied(Arc<Applied>),
    Mirror(Arc<Mirror>),
}

/// Evaluates a read of `smr_state` on a [`LocalCopy`]. A closure cannot be generic over the view.
macro_rules! read {
    ($copy:expr, |$view:ident| $read:expr) => {
        match &$copy {
            $crate::local_copy::LocalCopy::Applied(applied) => applied.read(|$view| $read),
            $crate::local_copy::LocalCopy::Mirror(mirror) => mirror.read(|$view| $read),
        }
    };
}
pub(crate) use read;

impl LocalCopy {
    pub(crate) fn meta(&self) -> Meta {
        match self {
            Self::Applied(applied) => applied.head().meta,
            Self::Mirror(mirror) => mirror.meta(),
        }
    }
}
