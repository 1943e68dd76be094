//! Routes, and the roles that may call them.

use futures_util::future::BoxFuture;
use smr_control::RelayBody;
pub(crate) use smr_wire::Access;

use crate::{call::Call, reply::Reply};

/// An endpoint of the API.
pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// The path without its version. `{}` stands for a name, which may contain slashes.
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    pub(crate) handler: fn(Call, RelayBody) -> BoxFuture<'static, Reply>,
}

/// Declares a [`Route`]: `route!(GET "/containers/{}/logs", Viewer, logs)`.
macro_rules! route {
    ($method:ident $path:literal, $access:ident, $handler:path) => {
        $crate::route::Route {
            method: stringify!($method),
            path: $path,
            access: $crate::route::Access::$access,
            handler: |call, body| Box::pin($handler(call, body)),
        }
    };
}
pub(crate) use route;
