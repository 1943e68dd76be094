//! Limits and options that a definition passes to the engine in `hostConfig`, and device requests.

use serde_json::{Value, json};
use smr_model::{Bytes, GoDuration};

use super::{Converter, objects::pairs, routes::yaml};
use crate::{
    collection::Labels,
    deploy::{DeviceRequest, Devices},
    document::Map,
    location::Located,
    service::Service,
};

/// The lists of `blkio_config`, each with its key in `hostConfig` and the field that has its number.
const DEVICE_LIMITS: [(&str, &str, &str); 5] = [
    ("weight_device", "BlkioWeightDevice", "Weight"),
    ("device_read_bps", "BlkioDeviceReadBps", "Rate"),
    ("device_read_iops", "BlkioDeviceReadIOps", "Rate"),
    ("device_write_bps", "BlkioDeviceWriteBps", "Rate"),
    ("device_write_iops", "BlkioDeviceWriteIOps", "Rate"),
];

impl Converter<'_> {
    pub(super) fn host_config(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let mut config = Map::default();
        put_memory_options(service, &mut config);
        self.put_cpu_and_disk_limits(name, service, &mut config);

        for (key, labels) in
            [("Annotations", &service.annotations), ("StorageOpt", &service.storage_opt)]
        {
            if let Some(labels) = labels.as_ref().filter(|it| it.0.with_values().next().is_some()) {
                config.put(key, pairs(labels, str::to_owned), &labels.location);
            }
        }
        put_device_requests(service, spec, &mut config);

        if !config.is_empty() {
            spec.put("hostConfig", config, &service.location);
        }
    }

    fn put_cpu_and_disk_limits(&mut self, name: &str, service: &Service, config: &mut Map) {
        for (field, key, time) in [
            ("cpu_rt_period", "CpuRealtimePeriod", &service.cpu_rt_period),
            ("cpu_rt_runtime", "CpuRealtimeRuntime", &service.cpu_rt_runtime),
        ] {
            let Some(time) = time else { continue };
            match microseconds(&time.0) {
                Some(0) => {}
                Some(count) => config.put(key, count, &time.location),
                None => {
                    let hint = "write microseconds, or a duration such as `400ms`";
                    self.error(name, field, &time.location, "is not a duration", hint);
                }
            }
        }

        let Some(limits) = &service.blkio_config else { return };
        let Some(converted) = block_limits(&limits.0) else {
            let message = "has an unknown field or an invalid number";
            let hint = "write for example `{weight: 300, device_read_bps: [{path: /dev/sda, rate: 12mb}]}`";
            return self.error(name, "blkio_config", &limits.location, message, hint);
        };
        for (key, value) in converted {
            config.put(key, yaml(&value), &limits.location);
        }
    }
}

fn put_memory_options(service: &Service, config: &mut Map) {
    let limits = service.deploy.as_ref().and_then(|it| it.resources.as_ref()?.limits.as_ref());
    let memory = limits.and_then(|it| it.memory.as_ref()).or(service.mem_limit.as_ref());

    // Without a memory limit, swap is unlimited anyway.
    if let Some(swap) = service.memswap_limit.as_ref().filter(|it| it.0 < 0)
        && memory.is_some_and(|it| it.0 > 0)
    {
        config.put("MemorySwap", -1_i64, &swap.location);
    }
    // Compose takes 0 as unset.
    if let Some(swappiness) = service.mem_swappiness.as_ref().filter(|it| it.0 > 0) {
        config.put("MemorySwappiness", swappiness.0, &swappiness.location);
    }
    if let Some(flag) = service.oom_kill_disable.as_ref().filter(|it| it.value) {
        config.put("OomKillDisable", true, &flag.location);
    }
}

/// Reads a number, which is text if it comes from a variable or has a unit.
fn amount(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse::<Bytes>().ok()?.0.try_into().ok())
}

fn microseconds(value: &Value) -> Option<i64> {
    let Some(text) = value.as_str() else { return value.as_i64() };
    let duration = || text.parse::<GoDuration>().ok()?.0.as_micros().try_into().ok();
    text.parse().ok().or_else(duration)
}

/// Converts `blkio_config`. Returns `None` if it is invalid.
fn block_limits(config: &Value) -> Option<Vec<(&'static str, Value)>> {
    let convert = |(field, value): (&String, &Value)| {
        if field == "weight" {
            return Some(("BlkioWeight", amount(value)?.into()));
        }
        let (_, key, number) = DEVICE_LIMITS.into_iter().find(|it| it.0 == field)?;
        let device = |device: &Value| {
            let limit = amount(&device[number.to_lowercase()])?;
            Some(json!({"Path": device["path"].as_str()?, number: limit}))
        };
        Some((key, value.as_array()?.iter().map(device).collect::<Option<Value>>()?))
    };
    config.as_object()?.iter().map(convert).collect()
}

/// Writes a plain request for GPUs as `gpus`, and any other requests as the engine takes them.
fn put_device_requests(service: &Service, spec: &mut Map, config: &mut Map) {
    fn requests(
        list: Option<&Located<Devices>>,
        is_gpu: bool,
    ) -> impl Iterator<Item = (&Located<DeviceRequest>, bool)> {
        list.into_iter().flat_map(|it| &it.0).map(move |request| (request, is_gpu))
    }
    let resources = service.deploy.as_ref().and_then(|it| it.resources.as_ref());
    let reserved = resources.and_then(|it| it.reservations.as_ref()?.devices.as_ref());
    let all: Vec<_> =
        requests(service.gpus.as_ref(), true).chain(requests(reserved, false)).collect();
    let Some((first, _)) = all.first() else { return };

    let converted: Vec<Value> =
        all.iter().map(|(it, is_gpu)| device_request(it, *is_gpu)).collect();
    match as_gpus(&converted[0]).filter(|_| converted.len() == 1) {
        Some(gpus) => spec.put("gpus", gpus, &first.location),
        None => config.put("DeviceRequests", yaml(&converted.into()), &first.location),
    }
}

fn device_request(request: &DeviceRequest, is_gpu: bool) -> Value {
    let mut capabilities: Vec<&str> =
        request.capabilities.iter().flat_map(|it| &it.0).map(|it| it.as_str()).collect();
    if is_gpu && !capabilities.contains(&"gpu") {
        capabilities.push("gpu");
    }
    let mut converted = json!({"Capabilities": [capabilities]});

    match request.device_ids.as_ref().filter(|it| !it.0.is_empty()) {
        Some(ids) => converted["DeviceIDs"] = ids.0.iter().map(|it| it.as_str()).collect(),
        None => converted["Count"] = request.count.as_ref().map_or(-1, |it| it.0).into(),
    }
    if let Some(driver) = &request.driver {
        converted["Driver"] = driver.as_str().into();
    }
    if let Some(options) = &request.options {
        converted["Options"] = text_map(options);
    }
    converted
}

/// Returns the value of `gpus` that means the same as a request, if there is one.
fn as_gpus(request: &Value) -> Option<String> {
    let is_plain = request["Capabilities"] == json!([["gpu"]])
        && request["Driver"].as_str().is_none_or(|driver| driver == "nvidia")
        && request["Options"].is_null();

    let text = match (request["DeviceIDs"].as_array(), request["Count"].as_i64()) {
        (Some(ids), _) => {
            let ids = ids.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",");
            // A single number would be a count.
            ids.parse::<i64>().is_err().then_some(ids)?
        }
        (None, Some(count @ 0..)) => count.to_string(),
        (None, _) => "all".to_owned(),
    };
    is_plain.then_some(text)
}

/// Converts labels or options to a JSON object.
pub(super) fn text_map(labels: &Labels) -> Value {
    labels.0.with_values().map(|(key, it)| (key.to_owned(), it.value)).collect()
}
