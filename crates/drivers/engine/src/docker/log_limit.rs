//! A default size limit for container logs, used if neither the definition nor the engine sets one.
//!
//! Docker's default driver, `json-file`, lets a log grow until the disk is full. The API does not
//! expose the daemon's default options, but every new container inherits them, so they are read
//! from a helper container.

use std::{collections::HashMap, sync::Arc};

use bollard::{models::HostConfigLogConfig, query_parameters::InspectContainerOptions};

use super::{DockerEngine, client::Api, failure::OperationContext, file_volume::new_name};
use crate::error::Error;

const LOG_DRIVER: &str = "json-file";
const LOG_OPTIONS: [(&str, &str); 2] = [("max-size", "10m"), ("max-file", "3")];

impl DockerEngine {
    /// Returns the log configuration for a container without one, or `None` to use the engine's.
    /// `image` can be any local image.
    pub(super) async fn default_log_config(
        &self,
        context: &OperationContext,
        image: &str,
    ) -> Result<Option<HostConfigLogConfig>, Error> {
        let mut cached = self.has_unlimited_logs.lock().await;
        let is_unlimited = match *cached {
            Some(known) => known,
            None => *cached.insert(is_unlimited(self.engine_log_config(context, image).await?)),
        };
        let options = LOG_OPTIONS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let limited = HostConfigLogConfig {
            typ: Some(LOG_DRIVER.to_owned()),
            config: Some(HashMap::from(options)),
        };
        Ok(is_unlimited.then_some(limited))
    }

    async fn engine_log_config(
        &self,
        context: &OperationContext,
        image: &str,
    ) -> Result<HostConfigLogConfig, Error> {
        let helper = self.create_mount_helper(context, &new_name(), image, Vec::new()).await?;
        let id = helper.as_str();
        let inspect = |api: Arc<Api>| async move {
            api.docker.inspect_container(id, None::<InspectContainerOptions>).await
        };
        let inspected = self.connection.call(context, self.connection.limits.read, inspect).await;
        self.remove_helper(id).await;
        Ok(inspected?.host_config.and_then(|host| host.log_config).unwrap_or_default())
    }
}

fn is_unlimited(config: HostConfigLogConfig) -> bool {
    config.typ.as_deref() == Some(LOG_DRIVER)
        && !config.config.unwrap_or_default().contains_key("max-size")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_configured_by_an_administrator_are_kept() {
        let unlimited = |driver: &str, option: &str| {
            let config = Some(HashMap::from([(option.to_owned(), "1".to_owned())]));
            is_unlimited(HostConfigLogConfig { typ: Some(driver.to_owned()), config })
        };
        assert!(unlimited("json-file", "tag"));
        assert!(!unlimited("json-file", "max-size") && !unlimited("journald", "tag"));
    }
}
