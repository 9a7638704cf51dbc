//! Chooses the image of a service.

use acp_base::Name;
use acp_core_storage::Reference;
use acp_wire_api::orchestrator::stack::ContextPlace;
use acp_wire_model::{Kind, Object};

use crate::{
    Build, NewImage,
    keys::Key,
    names::{OBJECT_MAX, digest},
    services::{Instance, Translator},
};

impl Translator<'_> {
    /// Returns the name of the image. A system keeps its image, also after an update, until the file names another one.
    pub(crate) fn image(&mut self, Instance { service, name, old, .. }: &Instance<'_>) -> Option<Name> {
        let (policy, text) = (service.get("pull_policy"), service.get("image").text());
        // A service may use the image that another one builds.
        let tag = |text: &str| Reference::parse(text).ok();
        let project = self.top.get("name").text().unwrap_or_default();
        let builds_it = |other: &&Key<'_>| {
            let built = other.get("image").text().unwrap_or_else(|| format!("{project}-{}", other.name()));
            other.get("build").is_set()
                && text.as_deref().and_then(tag).is_some_and(|wanted| tag(&built) == Some(wanted))
        };
        let builder =
            self.services.iter().find(builds_it).filter(|_| !service.get("build").is_set()).unwrap_or(service).clone();
        let (wanted, new) = match builder.get("build") {
            build if build.is_set() => self.build(&builder, &build),
            _ => {
                let reference =
                    Reference::parse(&text?).map_err(|failure| service.get("image").refuse(failure.message)).ok()?;
                (reference.to_string(), NewImage::Fetched(reference))
            }
        };
        let policy_name = policy.text().unwrap_or_default();
        if !["", "always", "never", "missing", "if_not_present", "build"].contains(&policy_name.as_str()) {
            policy.changed("up only fetches missing images; for newer ones: acpctl stack update NAME");
        }
        let is_unchanged =
            self.result.stack.images.insert(name.to_string(), wanted.clone()).is_some_and(|before| before == wanted);
        let last = self.result.stack.images.remove(&crate::last_image_key(name.as_str()));
        let last = last.filter(|last| {
            self.all(Kind::Image)
                .any(|image| image.name == *last && Reference::of(image).is_some_and(|of| of.to_string() == wanted))
        });
        let current = old.and_then(|old| old.spec["disks"]["root"]["image"].as_str()).or(last.as_deref());
        let current = current.filter(|_| is_unchanged).and_then(|image| image.parse().ok());
        let NewImage::Fetched(reference) = &new else {
            let built: Name = wanted.parse().ok()?;
            if current.is_none() && self.existing(Kind::Image, &built).is_none() {
                self.result.report.needs.uploads.push(context_key(&builder.get("build")));
                self.result.images.insert(built.clone(), new);
            }
            return current.or(Some(built));
        };
        let images: Vec<Object> = self.all(Kind::Image).cloned().collect();
        let found = reference.find(&images, self.result.image_pool.as_ref()).and_then(|image| image.name.parse().ok());
        match current.or(found) {
            Some(image) if policy_name != "always" => return Some(image),
            None if policy_name == "never" => {
                self.need(format!("the image {reference}: acpctl image import {} FILE", reference.stem()))
            }
            Some(_) | None => {}
        }
        if let Some((name, _same)) = self.result.images.iter().find(|(_name, other)| **other == new) {
            return Some(name.clone());
        }
        let is_taken = |name: &str| {
            images.iter().any(|image| image.name == name)
                || self.result.images.keys().any(|other| other.as_str() == name)
        };
        let name = reference
            .free_name(&self.cluster.project, is_taken)
            .map_err(|failure| service.get("image").refuse(failure.message))
            .ok()?;
        self.result.images.insert(name.clone(), new);
        Some(name)
    }

    /// Returns a build, and the name of its image, which changes with its files and its options.
    fn build(&mut self, service: &Key<'_>, build: &Key<'_>) -> (String, NewImage) {
        let (directory, key) = (build.get("context").text().unwrap_or_default(), context_key(build));
        let (dockerfile, dockerfile_inline) = (build.get("dockerfile").text(), build.get("dockerfile_inline").text());
        let context = self.source.contexts.get(&key).cloned();
        let is_git = directory.starts_with("git@")
            || directory.starts_with("git://")
            || (directory.contains("://") && directory.contains(".git"));
        if !directory.starts_with('/') && !is_git {
            build.get("context").refuse("give a directory, or the URL of a Git repository that ends with .git");
        } else if context.as_ref().is_none_or(|context| context.upload.is_none()) {
            let dockerfile = dockerfile.filter(|_| dockerfile_inline.is_none());
            self.result.report.needs.contexts.insert(key, ContextPlace { directory, dockerfile });
        }
        ["cache_from", "cache_to", "labels", "tags", "no_cache"].iter().for_each(|key| build.get(key).same());
        for (key, difference) in [
            ("network", "the build has a guest's network"),
            ("pull", "base images are only fetched if they are missing"),
        ] {
            if build.get(key).is_set() {
                build.get(key).changed(difference);
            }
        }
        let (args, target) = (build.get("args").pairs(), build.get("target").text());
        let context = context.unwrap_or_default();
        let version = digest(&format!(
            "{:?}",
            (&context.digest, &context.dockerfile, &dockerfile_inline, &args, &target, &self.result.image_pool)
        ));
        let stem = self.named(&format!("{}-{}", self.short(self.name), service.name()), OBJECT_MAX);
        let name = acp_wire_model::project::qualify(&format!("{}-{version}", self.short(&stem)), &self.cluster.project);
        (name, NewImage::Built(Build { context, dockerfile_inline, args, target }))
    }
}

/// Returns the key of a build's context. The Dockerfile decides which files it leaves out.
fn context_key(build: &Key<'_>) -> String {
    ["context", "dockerfile"].map(|key| build.get(key).text().unwrap_or_default()).join(":")
}
