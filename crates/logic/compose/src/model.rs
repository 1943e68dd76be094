//! The contents of one or more Compose files: services, networks, volumes, configs and secrets.

use serde::{Serialize, Serializer, ser::SerializeMap};
use smr_model::tree::{Content, Node};

use crate::{
    collection::{Labels, List, RawValue, Table},
    location::Located,
    reader::{Read, Reader, fields, plain_fields},
    scalar::FilePath,
    service::Service,
};

fields! {
    /// The top level of a Compose file.
    Model {
        version: String,
        name: String,
        include: Includes,
        services: Table<Service>,
        models: RawValue,
        networks: Table<Network>,
        volumes: Table<Volume>,
        configs: Table<FileObject>,
        secrets: Table<FileObject>,
        x_backup as "x-backup": RawValue,
        x_standby as "x-standby": RawValue,
    }
}

impl Read for Model {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let misplaced: &[(&str, &[&str])] =
            &[("this is a service field; indent it under the service name", Service::FIELDS)];
        let mut model = Self::read_fields(node, reader, misplaced)?;

        // With an anchor, an extension is a template that services use by name.
        let Content::Map(entries) = &node.content else { return Some(model) };
        let is_setting = |key: &str| !entries.iter().any(|it| it.key == key && it.has_anchor);
        model.x_backup = model.x_backup.filter(|_| is_setting("x-backup"));
        model.x_standby = model.x_standby.filter(|_| is_setting("x-standby"));
        Some(model)
    }

    fn merge(self, overlay: Self) -> Self {
        self.merge_fields(overlay)
    }
}

fields! {
    /// A network of the project.
    Network {
        name: String,
        attachable: bool,
        driver: String,
        driver_opts: Labels,
        enable_ipv4: bool,
        enable_ipv6: bool,
        external: External,
        internal: bool,
        ipam: Ipam,
        labels: Labels,
        x_smr as "x-smr": RawValue,
    }
}

fields! {
    /// IP address management settings of a network.
    Ipam { config: Pools, driver: String, options: Labels, }
}

fields! {
    /// A range of addresses.
    Pool { aux_addresses: Labels, gateway: String, ip_range: String, subnet: String, }
}

fields! {
    /// A volume of the project.
    Volume {
        name: String,
        driver: String,
        driver_opts: Labels,
        external: External,
        labels: Labels,
    }
}

fields! {
    /// A config or a secret of the project.
    FileObject {
        name: String,
        content: String,
        driver: String,
        driver_opts: Labels,
        environment: String,
        external: External,
        file: FilePath,
        labels: Labels,
        template_driver: String,
        x_smr as "x-smr": RawValue,
    }
}

fields! {
    /// An included project.
    Include { path: List<String>, env_file: List<String>, project_directory: String, }
}
plain_fields!(Pool);

/// Ranges of addresses.
#[derive(Clone, Default)]
pub struct Pools(pub Vec<Located<Pool>>);

impl Read for Pools {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let Content::List(items) = &node.content else {
            reader.error(node, "expected a list", "write `- subnet: 10.77.0.0/24`");
            return None;
        };
        let read = |item: &Node| {
            reader.charge::<Pool>(item).then_some(())?;
            let location = reader.location(item.position);
            Pool::read(item, reader).map(|value| Located { location, value })
        };
        Some(Self(items.iter().filter_map(read).collect()))
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Pools {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

/// Implements `Read` for types that can be declared by name alone, as in `data:`.
macro_rules! named_fields {
    ($($type:ident),*) => {
        $(impl Read for $type {
            fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
                Self::read_fields(node, reader, &[])
            }

            fn merge(self, over: Self) -> Self {
                self.merge_fields(over)
            }

            fn weight(&self) -> usize {
                self.weight_of_fields()
            }

            fn from_null() -> Option<Self> {
                Some(Self::default())
            }
        })*
    };
}
named_fields!(Network, Ipam, Volume, FileObject);

/// The `external` field, which marks a resource that is created outside the project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct External {
    /// Whether the resource is external.
    pub is: bool,
    /// The resource name, in the legacy syntax of version 2 files.
    pub name: Option<String>,
}

fields! {
    /// The legacy `external: {name: ...}` syntax.
    ExternalName { name: String, }
}

impl Read for External {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        if let Content::Map(_) = node.content {
            let old = ExternalName::read_fields(node, reader, &[])?;
            return Some(Self { is: true, name: old.name.map(|name| name.value) });
        }
        bool::read(node, reader).map(|is_external| Self { is: is_external, name: None })
    }

    fn is_default(&self) -> bool {
        !self.is
    }
}

impl Serialize for External {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bool(self.is)
    }
}

/// The included projects.
#[derive(Clone, Default)]
pub(crate) struct Includes(pub Vec<Located<Include>>);

impl Read for Includes {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let Content::List(items) = &node.content else {
            reader.error(node, "expected a list of files", "write `- other/compose.yaml`");
            return None;
        };
        let mut includes = Self::default();
        for item in items {
            if !reader.charge::<Include>(item) {
                break;
            }
            let location = reader.location(item.position);
            let include = match item.content {
                Content::Map(_) => Include::read_fields(item, reader, &[]),
                _ => List::read(item, reader).map(|path| {
                    let path = Some(Located { location: location.clone(), value: path });
                    Include { path, ..Include::default() }
                }),
            };
            if let Some(value) = include {
                includes.0.push(Located { location, value });
            }
        }
        Some(includes)
    }

    fn merge(mut self, overlay: Self) -> Self {
        self.0.extend(overlay.0);
        self
    }
}

impl Serialize for Includes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|include| &include.value))
    }
}

/// A project: the merged contents of its files, in normal form.
#[derive(Clone, Default)]
pub struct Project {
    /// The project name.
    pub name: String,
    /// Whether nothing names the project, so that it is named after its directory.
    pub is_name_derived: bool,
    /// Its name without `--project-name`, under which Dockerfiles know the images of its services.
    pub(crate) usual_name: String,
    /// The directory of its first file.
    pub(crate) directory: std::path::PathBuf,
    /// The services that have no profile or an active one.
    pub services: Table<Service>,
    /// Object names of the services whose profiles are all inactive.
    pub inactive: Vec<String>,
    /// Those of them that have `build`, because other images may start from theirs.
    pub(crate) inactive_builds: Table<Service>,
    /// The secrets that builds use, also those of `inactive_builds`.
    pub(crate) build_secrets: Table<FileObject>,
    /// The networks that services use.
    pub networks: Table<Network>,
    /// The volumes that services use.
    pub volumes: Table<Volume>,
    /// The configs that services use.
    pub configs: Table<FileObject>,
    /// The secrets that services use.
    pub secrets: Table<FileObject>,
    /// The top-level `x-backup`, which services with data inherit.
    pub(crate) backup: Option<Located<RawValue>>,
    /// The same for `x-standby`.
    pub(crate) standby: Option<Located<RawValue>>,
    /// Values of the variables that configs and secrets take their content from, and that builds and steps name.
    pub(crate) variables: std::collections::BTreeMap<String, String>,
    /// How its variables were filled in.
    pub variable_use: smr_model::VariableUse,
}

impl Serialize for Project {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.name)?;
        map.serialize_entry("services", &self.services)?;
        if !self.networks.is_default() {
            map.serialize_entry("networks", &self.networks)?;
        }
        if !self.volumes.is_default() {
            map.serialize_entry("volumes", &self.volumes)?;
        }
        if !self.configs.is_default() {
            map.serialize_entry("configs", &self.configs)?;
        }
        if !self.secrets.is_default() {
            map.serialize_entry("secrets", &self.secrets)?;
        }
        for (key, settings) in [("x-backup", &self.backup), ("x-standby", &self.standby)] {
            if let Some(settings) = settings {
                map.serialize_entry(key, settings)?;
            }
        }
        map.end()
    }
}
