//! `extends`: services that inherit from a service in the same file or another one.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use smr_model::{field_path, tree::nearest};

use crate::{
    budget::{LimitExceeded, MAX_DEPTH},
    collection::Table,
    load::{Loader, parent_dir},
    location::Located,
    reader::Read as _,
    service::{Extends, Service},
    variables::Variables,
};

/// The services of a file.
struct File<'m> {
    path: PathBuf,
    services: Cow<'m, Table<Service>>,
    included: Option<&'m Table<Service>>,
}

impl File<'_> {
    fn get(&self, name: &str) -> Option<&Located<Service>> {
        self.services.get(name).or_else(|| self.included.and_then(|it| it.get(name)))
    }
}

/// A service, identified by file index and name.
type Id = (usize, String);

/// A service merged with its ancestors, and the number of those ancestors.
struct ResolvedService {
    service: Service,
    depth: usize,
}

/// The resolver for `extends`. Each service is resolved once, however many others extend it.
pub(crate) struct ExtendsResolver<'l, 'f, 'm> {
    loader: &'l mut Loader<'f>,
    variables: &'l Variables,
    files: Vec<File<'m>>,
    resolved: BTreeMap<Id, ResolvedService>,
}

impl<'l, 'f, 'm> ExtendsResolver<'l, 'f, 'm> {
    /// Creates a resolver for the services of the file at `path`, which may extend included
    /// services.
    pub(crate) fn new(
        loader: &'l mut Loader<'f>,
        variables: &'l Variables,
        path: &Path,
        services: &'m Table<Service>,
        included: Option<&'m Table<Service>>,
    ) -> Self {
        let file = File { path: path.to_owned(), services: Cow::Borrowed(services), included };
        Self { loader, variables, files: vec![file], resolved: BTreeMap::new() }
    }

    /// Returns a service of the file merged with its ancestors.
    pub(crate) fn service(&mut self, name: &str) -> Service {
        let (chain, mut base) = self.chain((0, name.to_owned()));
        for id in chain.into_iter().rev() {
            let (depth, below) = match base.as_ref().and_then(|base| self.resolved.get(base)) {
                Some(base) => (base.depth + 1, Some(base)),
                None => (0, None),
            };
            let Some(own) = self.files[id.0].get(&id.1) else { break };
            let size =
                2 * size_of::<Service>() + own.weight() + below.map_or(0, |it| it.service.weight());
            if depth > MAX_DEPTH {
                let at = field_path(&field_path("services", &id.1), "extends");
                let message = format!("the `extends` chain is longer than {MAX_DEPTH} services");
                let excess =
                    LimitExceeded::new(message, "move the shared settings into one service");
                self.loader.report.report_limit(&own.location, &at, &excess);
            }
            if self.loader.report.should_stop() || !self.loader.report.charge(&own.location, size) {
                break;
            }
            let mut service = own.value.clone();
            service.extends = None;
            if let Some(below) = below {
                service = below.service.clone().merge(service);
            }
            self.resolved.insert(id.clone(), ResolvedService { service, depth });
            base = Some(id);
        }
        self.resolved.get(&(0, name.to_owned())).map(|it| it.service.clone()).unwrap_or_default()
    }

    /// Returns the unresolved services in the `extends` chain that starts at `first`, and the
    /// resolved service that ends the chain, if any.
    fn chain(&mut self, first: Id) -> (Vec<Id>, Option<Id>) {
        let mut chain: Vec<Id> = Vec::new();
        let mut next = Some(first);
        while let Some(id) = next {
            if self.resolved.contains_key(&id) {
                return (chain, Some(id));
            }
            let Some(extends) = self.files[id.0].get(&id.1).map(|it| it.extends.clone()) else {
                break;
            };
            let is_same =
                |other: &Id| other.1 == id.1 && self.files[other.0].path == self.files[id.0].path;
            if let Some(extends) = &extends
                && chain.iter().any(is_same)
            {
                let at = field_path(&field_path("services", &id.1), "extends");
                let message = format!("`{}` extends itself", id.1);
                self.loader.report.error(&extends.location, &at, &message, "");
                break;
            }
            chain.push(id.clone());
            // Going one past the limit is enough to detect that it is exceeded.
            next =
                extends.filter(|_| chain.len() <= MAX_DEPTH + 1).and_then(|it| self.base(&id, &it));
        }
        (chain, None)
    }

    /// Returns the service that `extends` refers to, loading its file if necessary.
    fn base(&mut self, (file, name): &Id, extends: &Located<Extends>) -> Option<Id> {
        let wanted = extends.service.as_ref()?;
        let at = field_path(&field_path("services", name), "extends");
        let file = match &extends.file {
            None => *file,
            Some(other) => match self.files.iter().skip(1).position(|it| it.path == other.path) {
                Some(index) => index + 1,
                None => {
                    if let Ok(None) = self.loader.text(&other.path) {
                        let name = self.loader.display_name(&other.path);
                        let message = format!("`{name}` does not exist");
                        self.loader.report.error(&other.location, &at, &message, "");
                        return None;
                    }
                    let dir = parent_dir(&other.path);
                    let (source, documents) =
                        self.loader.parse_yaml(&other.path, &dir, Some(&other.location))?;
                    let model = self.loader.read(&source, documents, self.variables);
                    let services =
                        Cow::Owned(model.services.map(|it| it.value).unwrap_or_default());
                    self.files.push(File { path: other.path.clone(), services, included: None });
                    self.files.len() - 1
                }
            },
        };
        if self.files[file].get(wanted).is_some() {
            return Some((file, wanted.value.clone()));
        }
        let message = match &extends.file {
            Some(_) => {
                let name = self.loader.display_name(&self.files[file].path);
                format!("`{name}` has no service `{}`", wanted.value)
            }
            None => format!("service `{}` is not defined", wanted.value),
        };
        let hint = nearest(wanted, self.files[file].services.names());
        let hint = hint.map(|it| format!("did you mean `{it}`?")).unwrap_or_default();
        self.loader.report.error(&wanted.location, &at, &message, &hint);
        None
    }
}
