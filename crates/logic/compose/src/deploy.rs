//! The `deploy` section: replicas, placement, resources and update strategy.

use smr_model::tree::{Content, Node};

use crate::{
    collection::{Item, Labels, List, RawValue},
    location::Located,
    reader::{Read, Reader, fields, plain_fields},
    scalar::{Count, Int, Number, Period, Size},
};

fields! {
    /// The deployment settings of a service.
    Deploy {
        endpoint_mode: String,
        labels: Labels,
        mode: String,
        placement: PlacementRules,
        replicas: Count,
        resources: Resources,
        restart_policy: RestartRules,
        rollback_config: UpdateRules,
        update_config: UpdateRules,
    }
}

fields! {
    /// The strategy for updates or rollbacks.
    UpdateRules {
        delay: Period,
        failure_action: String,
        max_failure_ratio: Number,
        monitor: Period,
        order: String,
        parallelism: Count,
    }
}

fields! {
    /// Resource limits and reservations.
    Resources { limits: Resource, reservations: Resource, }
}

fields! {
    /// CPUs, memory and devices.
    Resource {
        cpus: Number,
        devices: Devices,
        generic_resources: RawValue,
        memory: Size,
        pids: Int,
    }
}

fields! {
    /// The restart policy.
    RestartRules { condition: String, delay: Period, max_attempts: Count, window: Period, }
}

fields! {
    /// Placement constraints and preferences.
    PlacementRules {
        constraints: List<String>,
        max_replicas_per_node: Int,
        preferences: List<Preference>,
    }
}

fields! {
    /// The label over which a service is spread.
    Preference { spread: String, }
}

fields! {
    /// A request for devices from a driver.
    DeviceRequest {
        capabilities: List<String>,
        count: DeviceCount,
        device_ids: List<String>,
        driver: String,
        options: Labels,
    }
}
plain_fields!(
    Deploy,
    UpdateRules,
    Resources,
    Resource,
    RestartRules,
    PlacementRules,
    Preference,
    DeviceRequest,
);

impl Item for Preference {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        Self::read(node, reader).into_iter().collect()
    }

    fn key(&self) -> String {
        self.spread.as_ref().map(|it| it.value.clone()).unwrap_or_default()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }
}

/// A number of devices; -1 means all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct DeviceCount(pub i64);

impl Read for DeviceCount {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        match &node.content {
            Content::Scalar { text, .. } if text == "all" => Some(Self(-1)),
            _ => Int::read(node, reader).map(|count| Self(count.0)),
        }
    }
}

/// Device requests; `all` requests all GPUs.
#[derive(Clone, Default)]
pub struct Devices(pub Vec<Located<DeviceRequest>>);

impl Read for Devices {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let location = reader.location(node.position);
        match &node.content {
            Content::List(items) => {
                let read = |item: &Node| {
                    reader.charge::<DeviceRequest>(item).then_some(())?;
                    let location = reader.location(item.position);
                    DeviceRequest::read(item, reader).map(|value| Located { location, value })
                };
                Some(Self(items.iter().filter_map(read).collect()))
            }
            Content::Scalar { text, .. } if text == "all" => {
                let count = Some(Located { location: location.clone(), value: DeviceCount(-1) });
                Some(Self(vec![Located {
                    location,
                    value: DeviceRequest { count, ..Default::default() },
                }]))
            }
            _ => {
                reader.error(node, "expected a list of devices", "write `all`, or a list");
                None
            }
        }
    }

    fn merge(mut self, overlay: Self) -> Self {
        self.0.extend(overlay.0);
        self
    }

    fn weight(&self) -> usize {
        self.0.iter().map(|it| size_of::<Located<DeviceRequest>>() + it.value.weight()).sum()
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }
}

impl serde::Serialize for Devices {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}
