//! `docker secret` and `docker config`.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
