//! Fetches the image for a reference such as `nginx:1.27`.

use acp_base::{Failure, Name};
use acp_core_storage::{Reference, image_pool};
use acp_wire_api::plan::Plan;
use acp_wire_api::storage::{ImportImage, ImportImageRequest};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{error, session::Session, wait};

/// An image to fetch.
#[derive(Debug)]
pub(crate) struct NewImage {
    pub(crate) reference: Reference,
    pub(crate) name: Name,
    pub(crate) pool: Option<Name>,
}

/// Imports an image.
pub(crate) async fn fetch(session: &Session, NewImage { reference, name, pool }: &NewImage) -> Result<(), Failure> {
    if session.out.is_for_people() {
        error::say(&format!("fetching {reference}"));
    }
    let (name, pool, url) = (name.clone(), pool.clone(), Some(reference.url().to_owned()));
    let request =
        ImportImageRequest { name, pool, url, volume: None, source: None, checksum: None, allow_local: false };
    let fetched = async {
        let Some(job) = session.call::<ImportImage>("storage", request).await?.job else { return Ok(()) };
        wait::follow(session, "storage", job).await.map(drop)
    };
    fetched.await.map_err(|failure: Failure| failure.context(format!("cannot fetch {reference}")))
}

/// Replaces a reference in the spec of a system by the name of its image, which is fetched if necessary. Returns whether
/// there was one.
pub(crate) async fn resolve(session: &Session, spec: &mut Value) -> Result<bool, Failure> {
    let pool = image_pool(spec);
    let image = spec.pointer_mut("/disks/root/image");
    let Some(image) = image.filter(|image| image.as_str().is_some_and(Reference::is_one)) else {
        return Ok(false);
    };
    let reference = Reference::parse(image.as_str().unwrap_or_default())?;
    let project = session.acp().objects().project_of(&session.qualify("any").await?).await?;
    let images = session.acp().objects().list_for(Kind::Image, &project).await?;
    *image = json!(match reference.find(&images, pool.as_ref()) {
        Some(found) => found.name.clone(),
        None if session.is_plan() => {
            let plan = Plan::effect(format!("{reference} is fetched first"));
            return Err(plan.without_checking("the image, and the spec that depends on it").into_interruption());
        }
        None => {
            let name = reference.free_name(&project.name, |name| images.iter().any(|image| image.name == name))?;
            fetch(session, &NewImage { reference, name: name.clone(), pool }).await.map(|()| name.to_string())?
        }
    });
    Ok(true)
}
