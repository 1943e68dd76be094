//! `docker ps` and `docker inspect`.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
