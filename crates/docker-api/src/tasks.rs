//! The tasks of services, and their logs.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
