//! `docker node`.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
