//! Engine volumes, including those that images declare.

use std::collections::HashMap;

use bollard::{
    models::{Volume as ApiVolume, VolumeCreateRequest},
    query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptions},
};

use super::{
    DockerEngine,
    failure::{OperationContext, is_status},
    file_volume::FILES_LABEL,
    image_volumes::is_image_declared,
};
use crate::{
    error::Error,
    network::volume_differences,
    ownership::IMAGE_VOLUME,
    reference::is_name,
    types::{Ensured, Volume, VolumeOutcome, VolumeRequest},
};

impl DockerEngine {
    pub(super) async fn owned_volumes(&self) -> Result<Vec<Volume>, Error> {
        let mut volumes = self.list_volumes(&self.owner_filter()).await?;
        // File volumes are managed together with their containers.
        volumes.retain(|volume| !volume.labels.contains_key(FILES_LABEL));
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(volumes)
    }

    /// Returns the managed volumes with this label, including file volumes.
    pub(super) async fn volumes_with_label(&self, label: &str) -> Result<Vec<Volume>, Error> {
        let mut filters = self.owner_filter();
        filters.entry("label").or_default().push(label.to_owned());
        self.list_volumes(&filters).await
    }

    /// Returns the image-declared volumes of all owners.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn volumes_of_images(&self) -> Result<Vec<Volume>, Error> {
        self.list_volumes(&HashMap::from([("label", vec![IMAGE_VOLUME.to_owned()])])).await
    }

    /// Returns the named volumes of all owners.
    pub(super) async fn all_named_volumes(&self) -> Result<Vec<Volume>, Error> {
        let mut volumes = self.list_volumes(&HashMap::new()).await?;
        volumes.retain(|volume| {
            !is_image_declared(volume) && !volume.labels.contains_key(FILES_LABEL)
        });
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(volumes)
    }

    async fn list_volumes(
        &self,
        filters: &HashMap<&'static str, Vec<String>>,
    ) -> Result<Vec<Volume>, Error> {
        let context = OperationContext::engine("list volumes");
        let options = ListVolumesOptionsBuilder::new().filters(filters).build();
        let found = self.connection.call(&context, self.connection.limits.read, |api| {
            let options = options.clone();
            async move { api.docker.list_volumes(Some(options)).await }
        });
        Ok(found.await?.volumes.unwrap_or_default().into_iter().map(convert).collect())
    }

    pub(super) async fn find_volume(&self, name: &str) -> Result<Option<Volume>, Error> {
        let context = OperationContext::volume("inspect", name);
        if !is_name(name) {
            return Err(
                context.refused("a volume name may contain only letters, digits, `.`, `_` and `-`")
            );
        }
        let result = self
            .connection
            .try_call(&context, self.connection.limits.read, |api| async move {
                api.docker.inspect_volume(name).await
            })
            .await?;
        match result {
            Ok(volume) => Ok(Some(convert(volume))),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    pub(super) async fn find_or_create_volume(
        &self,
        request: &VolumeRequest,
    ) -> Result<VolumeOutcome, Error> {
        if let Some(volume) = self.find_volume(&request.name).await? {
            let differences = volume_differences(request, &volume);
            return Ok(VolumeOutcome {
                ours: self.owner.owns(&volume.labels),
                ensured: if differences.is_empty() {
                    Ensured::Existed
                } else {
                    Ensured::Differs(differences)
                },
            });
        }
        let context = OperationContext::volume("create", &request.name);
        let mut labels: HashMap<String, String> = request.labels.clone().into_iter().collect();
        labels.extend(self.owner.labels());
        let body = VolumeCreateRequest {
            name: Some(request.name.clone()),
            driver: (!request.driver.is_empty()).then(|| request.driver.clone()),
            driver_opts: Some(request.options.clone().into_iter().collect()),
            labels: Some(labels),
            ..Default::default()
        };
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let body = body.clone();
                async move { api.docker.create_volume(body).await }
            })
            .await?;
        Ok(VolumeOutcome { ensured: Ensured::Created, ours: true })
    }

    /// Returns the mount points of the volumes that an image declares.
    pub(super) async fn declared_volumes(&self, reference: &str) -> Result<Vec<String>, Error> {
        Ok(self.connection.image_config(reference).await?.volumes.unwrap_or_default())
    }

    /// Removes a volume if `is_ours` accepts it.
    pub(super) async fn delete_volume(
        &self,
        name: &str,
        is_ours: impl Fn(&Volume) -> bool,
    ) -> Result<(), Error> {
        let context = OperationContext::volume("remove", name);
        let Some(volume) = self.find_volume(name).await? else { return Ok(()) };
        if !is_ours(&volume) {
            return Err(context.not_ours());
        }

        let remove = || {
            self.connection.try_call(&context, self.connection.limits.write, |api| async move {
                api.docker.remove_volume(name, None::<RemoveVolumeOptions>).await
            })
        };
        let mut result = remove().await?;
        if result.as_ref().is_err_and(|error| is_status(error, 409))
            && self.remove_helpers_holding(&context, name).await?
        {
            result = remove().await?;
        }
        match result {
            Ok(()) => Ok(()),
            Err(error) if is_status(&error, 404) => Ok(()),
            Err(error) => Err(self.classify(&context, error)),
        }
    }
}

fn convert(volume: ApiVolume) -> Volume {
    Volume {
        is_global: volume.scope.is_some_and(|scope| scope.as_ref() == "global"),
        name: volume.name,
        driver: volume.driver,
        options: volume.options.into_iter().collect(),
        mount_point: volume.mountpoint,
        labels: volume.labels.into_iter().collect(),
    }
}
