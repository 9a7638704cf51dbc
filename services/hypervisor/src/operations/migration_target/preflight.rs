//! Checks of the target node before a migration. All obstacles are reported at once, each as a sentence.

use acp_base::{Code, Failure, Name};
use acp_core_placement::{Way, fit};
use acp_core_storage::mirror::move_obstacle;
use acp_wire_api::{
    cluster::{Get, GetRequest},
    hypervisor::ReceiveSystemRequest,
};
use acp_wire_model::{
    Kind, Object,
    image::ImageSpec,
    node::{NodeSpec, NodeStatus},
    node_filter,
    notes::Notes,
    pool::PoolSpec,
    resource::Resource as _,
    share::ShareSpec,
    system::SystemSpec,
};
use tokio::sync::oneshot;

use super::{
    IncomingMigrations,
    incoming::{ExpectedDisks, missing},
};
use crate::{guest::disks, host::accelerator, names::name_of, operations::migration_stream::REMOVING, port::Request};

impl IncomingMigrations {
    pub(super) async fn obstacles(
        &self,
        request: &ReceiveSystemRequest,
        object: &Object,
        spec: &SystemSpec,
    ) -> Result<Vec<String>, Failure> {
        let own = GetRequest { local: Some(true), ..GetRequest::of(Kind::Node, self.here().await?) };
        let own = self.shared.context.client.service("cluster").call::<Get>(own).await?.object;
        let here: Name = own.name.parse().map_err(|error| Failure::internal(format!("{}: {error}", own.name)))?;
        let name = &object.name;
        let of_mirror =
            object.runtime.mirror.as_ref().and_then(|mirror| move_obstacle(name, spec, mirror, (own.uid, &here)));
        if let Some(reason) = of_mirror {
            return Ok(vec![reason]);
        }
        let mut obstacles = self.missing_objects(spec, &here).await?;
        let node: NodeSpec = own.spec_as().unwrap_or_default();
        if node.is_going_down() {
            obstacles.push(format!("{here} is being upgraded, rebooted or shut down"));
        } else if node.is_drained() {
            obstacles.push(format!(
                "{here} is drained, and would migrate new systems away; first: acpctl node undrain {here}"
            ));
        }
        // The declared spec counts, not the one with which the guest was started.
        if let Some(reason) = object.spec["placement"]["node_selector"]
            .as_str()
            .and_then(|only| node_filter::mismatch(only, &Notes::of(&own.spec).tags))
        {
            obstacles.push(format!("{here} {reason}"));
        }
        if self.shared.live.lock().contains_key(&request.system) {
            obstacles.push(format!("{here} is still removing {REMOVING} of {name}: try again"));
        }
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| u32::try_from(cpus.get()).unwrap_or(u32::MAX));
        let status = NodeStatus { cpus, ..accelerator::status(&self.shared.verdict).await? };
        let unfit = fit(spec, &status, request.machine.as_ref().map_or(Way::Boot, Way::Live));
        obstacles.extend(unfit.iter().map(|reason| format!("{here} {}", reason.with_remedy(name))));
        obstacles.extend(crate::guest::firmware::missing_package(spec).map(|reason| format!("{here} {reason}")));
        let (reply, answer) = oneshot::channel();
        let needs = request.machine.is_some().then(|| Box::new(spec.clone()));
        let ending = || Failure::unavailable("the hypervisor is ending");
        let asked = Request::AskRoom { uid: request.system, needs, reply };
        self.shared.owner.send(asked).await.map_err(|_closed| ending())?;
        obstacles.extend(answer.await.map_err(|_dropped| ending())?.map(|reason| format!("{here}: {reason}")));
        // If the volumes exist, they belong to somebody else. This also applies if both nodes use the same directory.
        let volumes = missing(spec, &ExpectedDisks::default());
        if obstacles.is_empty()
            && let Err(failure) = disks::look(&self.shared.context.client, None, &volumes).await
        {
            obstacles.push(format!("{here}: {}", failure.message));
        }
        Ok(obstacles)
    }

    /// Lists the objects in the spec that this node does not have. Images are not checked, because disks are copied
    /// completely, and the disc in the drive is copied to this node.
    async fn missing_objects(&self, spec: &SystemSpec, here: &Name) -> Result<Vec<String>, Failure> {
        let mut named = Vec::new();
        spec.clone().names(&mut |kind, name| named.push((kind, name.clone())));
        named.retain(|(kind, _name)| *kind != Kind::Image);
        named.sort_unstable();
        named.dedup();
        let mut obstacles = Vec::new();
        for disc in &spec.vm.cd {
            let image = GetRequest { local: Some(true), uids: true, ..GetRequest::named(Kind::Image, disc) };
            let image = self.shared.context.client.service("cluster").call::<Get>(image).await?.object;
            named.extend(image.spec_as::<ImageSpec>().ok().map(|image| (Kind::Pool, image.pool)));
            named.dedup();
        }
        for (kind, name) in named {
            let request = GetRequest { node: Some(here.clone()), local: Some(true), ..GetRequest::named(kind, &name) };
            match self.shared.context.client.service("cluster").call::<Get>(request).await {
                Ok(there) => obstacles.extend(self.share_left(&there.object).await?),
                Err(failure) if failure.code == Code::NotFound => {
                    let name = name_of(&self.shared.context.client, kind, &name).await;
                    obstacles.push(format!("{here} has no {kind} {name}"));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(obstacles)
    }

    /// Returns an obstacle if the files of a share would stay behind, because its pool is not shared between the nodes.
    async fn share_left(&self, object: &Object) -> Result<Option<String>, Failure> {
        let Some(share) = object.spec_as::<ShareSpec>().ok().filter(|_| object.kind == Kind::Share) else {
            return Ok(None);
        };
        let pool = GetRequest { local: Some(true), ..GetRequest::named(Kind::Pool, &share.pool) };
        let pool = self.shared.context.client.service("cluster").call::<Get>(pool).await?.object;
        let is_apart = !pool.spec_as::<PoolSpec>().is_ok_and(|pool| pool.shared);
        let (name, pool) = (&object.name, &pool.name);
        Ok(is_apart.then(|| {
            format!(
                "the files of share {name} are in pool {pool}, which is local to each node, and cannot be migrated; \
                 to migrate the system without the share: --unset share.{name}"
            )
        }))
    }
}
