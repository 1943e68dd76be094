//! Starts, stops, changes and removes containers.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
