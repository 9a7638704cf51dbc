//! Uploads and downloads volumes as files, for browsers and programs with an API key. The node's storage service is
//! called with this key. It transfers volumes in pieces, which are combined here.

use std::{io, pin::pin};

use acp_base::{ByteSize, Failure, Name};
use acp_io_rpc::ServiceClient;
use acp_io_sparse_transfer::{PlainReader, cut, deliver};
use acp_wire_api::storage::{ReadVolume, VolumeRequest, WriteVolume, WriteVolumeEnd, WriteVolumeRequest};
use acp_wire_model::image::DiskFormat;
use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Response, StatusCode, header},
};
use futures_util::{TryStreamExt as _, stream};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use crate::{
    app::App,
    limits::{VOLUME_SILENCE, VOLUME_TIMEOUT},
    session::Key,
    upstream::problem,
};

/// Address of a volume, which may not exist yet.
#[derive(Debug)]
pub(crate) struct VolumeAddress {
    node: Name,
    pool: Name,
    volume: Name,
}

impl VolumeAddress {
    /// Parses an address such as `/v1/nodes/n1/volumes/default/data/file`. Returns a failure if a name in it is
    /// invalid.
    pub(crate) fn of(path: &str) -> Option<Result<Self, Failure>> {
        let (node, volume) = path.strip_prefix("/v1/nodes/")?.strip_suffix("/file")?.split_once("/volumes/")?;
        let (pool, volume) = volume.split_once('/')?;
        let name = |what: &str, text: &str| {
            text.parse::<Name>().map_err(|error| Failure::invalid(format!("the {what} {text:?}: {error}")))
        };
        let place = || -> Result<Self, Failure> {
            Ok(Self { node: name("node", node)?, pool: name("pool", pool)?, volume: name("volume", volume)? })
        };
        Some(place())
    }

    fn storage(&self, app: &App, key: &Key) -> ServiceClient {
        key.client(&app.client).on(Some(&self.node)).service("storage").bulk()
    }

    /// Returns the content of the volume.
    pub(crate) async fn download(self, app: &App, key: &Key) -> Response<Body> {
        let storage = self.storage(app, key).deadline(VOLUME_TIMEOUT);
        let request = VolumeRequest { pool: self.pool, volume: self.volume.clone() };
        let (reply, from) = match storage.upgrade::<ReadVolume>(request).await {
            Ok(begun) => begun,
            Err(failure) => return problem(&failure),
        };
        let coming = (PlainReader::new(from, VOLUME_SILENCE), app.drain.clone());
        let body = stream::try_unfold(coming, |(mut file, drain)| async move {
            let next = tokio::select! {
                () = drain.cancelled() => Err(io::Error::other("this server was ended")),
                next = file.next() => next,
            };
            next.map(|next| next.map(|bytes| (bytes, (file, drain))))
        });
        let mut response = Response::new(Body::from_stream(body));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_LENGTH, reply.file_bytes.bytes().into());
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let ending = if reply.format == DiskFormat::Qcow2 { "qcow2" } else { "img" };
        let kept = HeaderValue::try_from(format!("attachment; filename=\"{}.{ending}\"", self.volume));
        headers.insert(header::CONTENT_DISPOSITION, kept.expect("a name has nothing but letters, digits and signs"));
        response
    }

    /// Creates the volume from the uploaded file.
    pub(crate) async fn upload(self, app: &App, key: &Key, headers: &HeaderMap, body: Body) -> Response<Body> {
        let length = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let Some(length) = length else {
            return problem(&Failure::invalid("Content-Length: say how long the file is"));
        };
        let body = pin!(StreamReader::new(body.into_data_stream().map_err(io::Error::other)));
        let taken = tokio::select! {
            () = app.drain.cancelled() => Err(Failure::unavailable("this server was ended: send the file again")),
            taken = self.take(self.storage(app, key), length, body) => taken,
        };
        match taken {
            Ok(()) => {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = StatusCode::CREATED;
                response
            }
            Err(failure) => problem(&failure),
        }
    }

    async fn take(&self, storage: ServiceClient, length: u64, body: impl AsyncRead + Unpin) -> Result<(), Failure> {
        let (pool, volume) = (self.pool.clone(), self.volume.clone());
        let request = WriteVolumeRequest {
            has_files: false,
            pool,
            volume,
            file_bytes: ByteSize(length),
            format: None,
            job: None,
            system: None,
            firmware: Vec::new(),
        };
        let (_empty, stream) = storage.upgrade::<WriteVolume>(request).await?;
        let said = deliver(stream, VOLUME_TIMEOUT, |to| cut(body, to, VOLUME_SILENCE)).await;
        WriteVolumeEnd::read(&said.map_err(|error| Failure::unavailable(format!("it did not get there: {error}")))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_url_is_parsed() {
        let of = |path: &str| VolumeAddress::of(&format!("/v1/nodes/{path}"));
        let place = of("n1/volumes/default/data/file").expect("a place").expect("names");
        assert_eq!([place.node, place.pool, place.volume].map(|name| name.to_string()), ["n1", "default", "data"]);
        for other in ["n1/volumes/default/data", "n1/volumes/data/file"] {
            assert!(of(other).is_none(), "{other}");
        }
        for bad in
            ["n1/volumes/a/b/c/file", "n1/volumes/a//file", "n1/volumes/a/My%20disk/file", "n1/volumes/../b/file"]
        {
            let refused = of(bad).expect("a volume's").expect_err("no names");
            assert!(refused.message.contains("a name "), "{refused}");
        }
    }
}
