//! Passes calls for UEFI variables and TPM state to the worker of their pool.

use std::os::fd::OwnedFd;

use acp_base::Failure;
use acp_wire_api::{
    Empty,
    storage::{OpenFirmwareRequest, ReadFirmwareReply, ReadFirmwareRequest, VolumeRequest, WriteFirmwareRequest},
    worker::{FileRequest, OpenFirmware, ReadFirmware, ResetTpm, WriteFirmware},
};

use crate::{
    api::{Api, volume_file},
    volumes::check_restored,
};

pub(crate) async fn open(api: Api, request: OpenFirmwareRequest) -> Result<(Empty, Vec<OwnedFd>), Failure> {
    let pool = request.pool.clone();
    api.ready_pool(&pool).await?;
    api.await_reply(&pool, api.worker(&pool).call_fds::<OpenFirmware>(request, Vec::new())).await
}

pub(crate) async fn read(api: Api, request: ReadFirmwareRequest) -> Result<ReadFirmwareReply, Failure> {
    let pool = request.pool.clone();
    api.ready_pool(&pool).await?;
    api.await_reply(&pool, api.worker(&pool).call::<ReadFirmware>(request)).await
}

pub(crate) async fn write(api: Api, request: WriteFirmwareRequest) -> Result<Empty, Failure> {
    let pool = request.pool.clone();
    api.ready_pool(&pool).await?;
    api.await_reply(&pool, api.worker(&pool).call::<WriteFirmware>(request)).await
}

pub(crate) async fn reset_tpm(api: Api, VolumeRequest { pool, volume }: VolumeRequest) -> Result<Empty, Failure> {
    api.ready_pool(&pool).await?;
    check_restored(&api, &api.pool_name(&pool), &volume)?;
    crate::trash::check_tpm_erasable(&api, &pool, &volume).await?;
    api.await_reply(&pool, api.worker(&pool).call::<ResetTpm>(FileRequest { file: volume_file(&volume) })).await
}
