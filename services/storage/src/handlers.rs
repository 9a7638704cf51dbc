//! Assigns the methods of `acp.storage` to their handlers.

use std::future::ready;

use acp_io_daemon::Router;
use acp_wire_api::storage as wire;

use crate::{
    api::Api, catalogue, firmware, images, lost_pools, mirrors, replicas, restore_points, sending, shares, snapshots,
    uploads, volumes,
};

pub(crate) fn routes(router: &mut Router, api: &Api) {
    let mut routes = router.with(api);
    routes.once::<wire::CreateVolume, _>(|own, call| volumes::create(own.for_call(&call.context), call));
    routes.planned::<wire::CloneVolume, _>(|own, call| volumes::clone(own.for_call(&call.context), call));
    routes.planned::<wire::CopyVolume, _>(|own, call| volumes::copy(own.for_call(&call.context), call));
    routes.upgrade::<wire::WriteVolume, _, _, _>(|own, call| sending::taken(own.for_call(&call.context), call));
    routes.upgrade::<wire::ReadVolume, _, _, _>(|own, call| sending::volume(own.for_call(&call.context), call));
    routes.once::<wire::CheckExport, _>(|own, call| shares::check_export(own.for_call(&call.context), call.request));
    routes
        .upgrade::<wire::ExportVolume, _, _, _>(|own, call| sending::export_volume(own.for_call(&call.context), call));
    routes.upgrade::<wire::ExportImage, _, _, _>(|own, call| sending::export_image(own.for_call(&call.context), call));
    routes.stream::<wire::CopyLayers, _>(|own, call, sink| {
        volumes::copy_layers(own.for_call(&call.context), call.request, sink)
    });
    routes.once::<wire::ExpandVolume, _>(|own, call| volumes::expand(own.for_call(&call.context), call));
    routes.planned::<wire::DeleteVolume, _>(|own, call| volumes::delete(own.for_call(&call.context), call));
    routes.once::<wire::PrepareExpansion, _>(|own, call| {
        volumes::prepare_expansion(own.for_call(&call.context), call.request)
    });
    routes.once_fds::<wire::OpenVolume, _>(|own, call| volumes::open(own.for_call(&call.context), call));
    routes.once_fds::<wire::OpenShare, _>(|own, call| shares::open_share(own.for_call(&call.context), call));
    routes.once_fds::<wire::OpenFirmware, _>(|own, call| firmware::open(own.for_call(&call.context), call.request));
    routes.once::<wire::ReadFirmware, _>(|own, call| firmware::read(own.for_call(&call.context), call.request));
    routes.once::<wire::TrustVolume, _>(|own, call| volumes::trust(own.for_call(&call.context), call.request));
    routes.once::<wire::ResetTpm, _>(|own, call| firmware::reset_tpm(own.for_call(&call.context), call.request));
    routes.once::<wire::WriteFirmware, _>(|own, call| firmware::write(own.for_call(&call.context), call.request));
    routes.once_fds::<wire::FreezeVolume, _>(|own, call| snapshots::freeze(own.for_call(&call.context), call));
    routes.once_fds::<wire::OpenMemory, _>(|own, call| snapshots::open_memory(own.for_call(&call.context), call));
    routes.once::<wire::KeepLayer, _>(|own, call| snapshots::keep(own.for_call(&call.context), call));
    routes.once_fds::<wire::FindMerge, _>(|own, call| snapshots::find_merge(own.for_call(&call.context), call));
    routes.once::<wire::EndMerge, _>(|own, call| snapshots::end_merge(own.for_call(&call.context), call));
    routes.planned::<wire::DeleteSnapshot, _>(|own, call| snapshots::delete(own.for_call(&call.context), call));
    routes
        .once::<wire::ListVolumes, _>(|own, call| lost_pools::list_volumes(own.for_call(&call.context), call.request));
    routes.planned::<wire::ResetPool, _>(|own, call| lost_pools::reset(own.for_call(&call.context), call.request));
    routes.once::<wire::ListLayers, _>(|own, call| restore_points::list(own.for_call(&call.context), call));
    routes.once_fds::<wire::OpenUnusedVolume, _>(|own, call| {
        restore_points::open_unused(own.for_call(&call.context), call)
    });
    routes.once_fds::<wire::OpenLayer, _>(|own, call| restore_points::open(own.for_call(&call.context), call));
    routes.upgrade::<wire::WriteLayer, _, _, _>(|own, call| restore_points::write(own.for_call(&call.context), call));
    routes.once::<wire::SetBase, _>(|own, call| restore_points::set_base(own.for_call(&call.context), call));
    routes.once::<wire::NameSnapshot, _>(|own, call| restore_points::name(own.for_call(&call.context), call));
    routes.once::<wire::CompleteReplica, _>(|own, call| replicas::complete(own.for_call(&call.context), call));
    routes.once::<wire::TrimReplica, _>(|own, call| replicas::trim(own.for_call(&call.context), call));
    routes.once::<wire::LeaveReplica, _>(|own, call| replicas::leave(own.for_call(&call.context), call));
    routes.once::<wire::CheckMirror, _>(|own, call| mirrors::check(own.for_call(&call.context), call.request));
    routes.once::<wire::VerifyMirror, _>(|own, call| {
        mirrors::verification::start(own.for_call(&call.context), call.request)
    });
    routes.planned::<wire::ImportImage, _>(|own, call| images::import(own.for_call(&call.context), call));
    routes.upgrade::<wire::UploadImage, _, _, _>(|own, call| images::upload(own.for_call(&call.context), call));
    routes.upgrade::<wire::UploadPart, _, _, _>(|own, call| ready(uploads::part(own.for_call(&call.context), call)));
    routes.once::<wire::ReadCatalogue, _>(|own, _call| catalogue::answer(own));
    routes.once_fds::<wire::OpenImage, _>(|own, call| images::open(own.for_call(&call.context), call));
    routes.planned::<wire::FetchImage, _>(|own, call| images::fetch(own.for_call(&call.context), call));
    routes.upgrade::<wire::ReadImage, _, _, _>(|own, call| sending::image(own.for_call(&call.context), call));
    routes.planned::<wire::DeleteImage, _>(|own, call| images::delete(own.for_call(&call.context), call));
}
