//! `docker events` for the whole cluster.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
