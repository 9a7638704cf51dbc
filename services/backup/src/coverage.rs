//! Collects what a backup leaves out, so that `backup create` and `backup restore` can name it.

use acp_base::Failure;
use acp_core_system::coverage;
use acp_wire_model::{Kind, image::is_downloadable, system::SystemSpec};

use crate::api::Api;

/// Returns the data of a system that is not in its backups, as sentences.
pub(crate) async fn omissions(api: &Api, spec: &SystemSpec) -> Result<Vec<String>, Failure> {
    let mut local_image = spec.image().filter(|_image| spec.is_container());
    if let Some(name) = local_image {
        let found = api.find(Kind::Image, name.as_str()).await?;
        let is_local = found.is_some_and(|image| !image.spec["source"].as_str().is_some_and(is_downloadable));
        local_image = local_image.filter(|_name| is_local);
    }
    Ok(coverage::omissions(spec, local_image))
}
