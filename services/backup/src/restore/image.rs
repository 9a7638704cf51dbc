//! Finds the image that a container had at the time of a backup. Its name may belong to other content by now.

use acp_base::{Failure, Name, Uid};
use acp_wire_api::backup::worker::StoredBackup;
use acp_wire_model::{
    Kind, Object,
    image::ImageSpec,
    project::{DEFAULT, qualify, short, suffix},
    system::SystemSpec,
};

use crate::{
    api::{Api, to_name},
    format, images, new_system, references,
    repository::Repository,
};

/// Number of characters of its old name that an image keeps if that name is taken.
const STEM_CHARS: usize = 24;

/// The image of a container in a backup.
#[derive(Clone, Debug)]
pub(crate) struct BackedUpImage {
    /// Its present name, or a free one.
    pub(crate) name: Name,
    /// Its id, if this cluster has it.
    pub(crate) uid: Option<Uid>,
    /// The backup of its file.
    source: Option<StoredBackup>,
}

impl BackedUpImage {
    /// Returns `None` for the backup of a virtual machine.
    pub(crate) async fn find(
        api: &Api,
        repository: &Repository,
        backup: &StoredBackup,
    ) -> Result<Option<Self>, Failure> {
        let spec = new_system::backed_up(repository, backup).await?.1;
        if !spec.is_container() {
            return Ok(None);
        }
        let stored = format::references(repository, backup).await?;
        match stored.iter().find(|object| is_image_of(object, &spec)) {
            Some(old) => Self::compare(api, repository, backup, old).await.map(Some),
            None => Ok(None),
        }
    }

    /// Gives the image its present name in the spec of a new container, and among the objects of its backup.
    pub(crate) async fn rename_in(
        api: &Api,
        (repository, backup): (&Repository, &StoredBackup),
        spec: &mut SystemSpec,
        stored: &mut [Object],
    ) -> Result<(), Failure> {
        let Some(old) = stored.iter_mut().find(|object| is_image_of(object, spec)) else { return Ok(()) };
        let image = Self::compare(api, repository, backup, old).await?;
        if image.is_available() {
            let users = spec.disks.0.values_mut().filter_map(|disk| disk.image.as_mut());
            users.filter(|name| name.as_str() == old.name).for_each(|name| name.clone_from(&image.name));
            old.name = image.name.to_string();
        }
        Ok(())
    }

    async fn compare(api: &Api, repository: &Repository, backup: &StoredBackup, old: &Object) -> Result<Self, Failure> {
        let digest = |image: &Object| image.spec_as::<ImageSpec>().map(|spec| spec.sha256).unwrap_or_default();
        let source =
            references::data_of(repository, backup, std::slice::from_ref(old)).pop().map(|(_name, backup)| backup);
        let (all, wanted, project) = (api.list(Kind::Image).await?, digest(old), suffix(&old.name));
        let same =
            all.iter().filter(|one| one.uid == old.uid || (digest(one) == wanted && suffix(&one.name) == project));
        if let Some(found) = same.max_by_key(|one| (one.uid == old.uid, one.name == old.name)) {
            return Ok(Self { name: to_name(&found.name)?, uid: Some(found.uid), source });
        }
        let project = project.unwrap_or(DEFAULT);
        let name = match all.iter().any(|one| one.name == old.name) {
            true => qualify(&format!("{:.STEM_CHARS$}-{wanted:.8}", short(&old.name, project)), project),
            false => old.name.clone(),
        };
        Ok(Self { name: to_name(&name)?, uid: None, source })
    }

    /// Returns whether the cluster or the repository has it.
    pub(crate) const fn is_available(&self) -> bool {
        self.uid.is_some() || self.source.is_some()
    }

    /// Returns whether a container has it. Its spec refers to objects by their ids.
    pub(crate) fn is_used_by(&self, spec: &SystemSpec) -> bool {
        self.uid.is_some() && self.uid == spec.container_image()
    }

    /// Restores it unless the cluster has it, and returns its id.
    pub(crate) async fn provide(&self, api: &Api, repository: &Repository) -> Result<Uid, Failure> {
        if let Some(uid) = self.uid {
            return Ok(uid);
        }
        let gone = || Failure::not_found(format!("image {} was not restored", self.name));
        images::restore(api, repository, self.source.as_ref().ok_or_else(gone)?, &self.name, None).await?;
        Ok(api.find(Kind::Image, self.name.as_str()).await?.ok_or_else(gone)?.uid)
    }
}

fn is_image_of(object: &Object, spec: &SystemSpec) -> bool {
    spec.is_container() && object.kind == Kind::Image && spec.image().is_some_and(|name| name.as_str() == object.name)
}
