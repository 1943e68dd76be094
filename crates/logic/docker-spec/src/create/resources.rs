//! The limits of a container, and what it may access on its node.

use serde_json::Value;
use smr_model::{
    Bytes, Cpus,
    spec::{DeviceSpec, HOST_CONFIG_KEYS},
};

use super::{ContainerRequest, Fields, Purpose, Reference, Result, fields::is_unset, invalid};

/// Options that only Docker on Windows has, with their flags.
const WINDOWS_OPTIONS: [(&str, &str); 5] = [
    ("Isolation", "--isolation"),
    ("CpuCount", "--cpu-count"),
    ("CpuPercent", "--cpu-percent"),
    ("IOMaximumIOps", "--io-maxiops"),
    ("IOMaximumBandwidth", "--io-maxbandwidth"),
];

const NANOS_PER_MILLI: u64 = 1_000_000;
const MIN_MEMORY_BYTES: u64 = 6 << 20;

impl ContainerRequest {
    pub(super) fn read_resources(&mut self, host: &mut Fields<'_>) -> Result {
        for (key, flag) in WINDOWS_OPTIONS {
            let value = host.value(key);
            if !is_unset(value) && value != "default" {
                return invalid(format!(
                    "{flag} is for Windows containers, and the cluster runs Linux"
                ));
            }
        }
        let spec = &mut self.spec;
        spec.cpus = host.amount("NanoCpus")?.map(|nanos| Cpus(nanos.div_ceil(NANOS_PER_MILLI)));
        spec.memory = host.amount("Memory")?.map(Bytes);
        spec.memory_reservation = host.amount("MemoryReservation")?.map(Bytes);
        if spec.memory.is_some_and(|limit| limit.0 < MIN_MEMORY_BYTES) {
            return invalid("Minimum memory limit allowed is 6MB");
        }
        let options = &mut spec.engine;
        match host.number("MemorySwap")? {
            0 => {}
            bytes @ 1.. => options.memory_swap = Some(Bytes(bytes.unsigned_abs())),
            unlimited => {
                drop(options.host_config.insert("MemorySwap".to_owned(), unlimited.into()))
            }
        }
        for (key, _) in HOST_CONFIG_KEYS {
            let value = host.value(key);
            let is_set = match *key {
                "MemorySwappiness" => !value.is_null() && value != -1,
                // An empty list is significant here: it clears the engine's default paths.
                "MaskedPaths" | "ReadonlyPaths" => !value.is_null(),
                _ => !is_unset(value),
            };
            if is_set {
                options.host_config.insert((*key).to_owned(), Value::clone(value));
            }
        }
        for mut limit in host.objects("Ulimits")? {
            let range = format!("{}:{}", limit.number("Soft")?, limit.number("Hard")?);
            spec.ulimits.insert(limit.text("Name")?, range);
        }
        Ok(())
    }

    pub(super) fn read_isolation(&mut self, host: &mut Fields<'_>) -> Result {
        let spec = &mut self.spec;
        spec.privileged = host.flag("Privileged")?;
        spec.read_only = host.flag("ReadonlyRootfs")?;
        spec.capabilities = host.list("CapAdd")?;
        spec.sysctls = host.map("Sysctls")?;
        for mut device in host.objects("Devices")? {
            spec.devices.push(DeviceSpec {
                host: device.text("PathOnHost")?,
                container: device.text("PathInContainer")?,
                permissions: device.text("CgroupPermissions")?,
            });
        }
        let options = &mut spec.engine;
        options.cgroupns_mode = host.text("CgroupnsMode")?;
        for (mode, purpose) in
            [(&options.pid_mode, Purpose::Pid), (&options.ipc_mode, Purpose::Ipc)]
        {
            if let Some(target) = mode.strip_prefix("container:") {
                self.references.push(Reference { target: target.to_owned(), purpose });
            }
        }
        Ok(())
    }
}
