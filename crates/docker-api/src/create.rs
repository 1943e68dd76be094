//! `docker create`: schedules a container.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
