//! Scales screenshots, so that a page with many of them loads fast.

use std::io::Cursor;

use acp_base::Failure;
use png::{BitDepth, Compression, Decoder, Encoder, Limits, Transformations};

/// Maximum size of a decoded screenshot in bytes: a display of 7680 × 4320 pixels.
const DECODED_BYTES_MAX: usize = 7680 * 4320 * 4;

/// Scales a PNG picture down to this width in pixels. A narrower one is returned as it is.
///
/// # Errors
/// `Internal` if the picture is invalid or too large.
pub fn scaled(png: Vec<u8>, width: u32) -> Result<Vec<u8>, Failure> {
    let odd = |error: &dyn std::fmt::Display| Failure::internal(format!("cannot scale the screenshot: {error}"));
    let mut decoder = Decoder::new_with_limits(Cursor::new(&png), Limits { bytes: DECODED_BYTES_MAX });
    decoder.set_transformations(Transformations::normalize_to_color8());
    let mut reader = decoder.read_info().map_err(|error| odd(&error))?;
    if reader.info().width <= width {
        drop(reader);
        return Ok(png);
    }
    let length = reader.output_buffer_size().filter(|length| *length <= DECODED_BYTES_MAX);
    let mut pixels = vec![0; length.ok_or_else(|| odd(&"it is too large"))?];
    let info = reader.next_frame(&mut pixels).map_err(|error| odd(&error))?;
    let height = (u64::from(info.height) * u64::from(width) / u64::from(info.width)).max(1);
    let height = u32::try_from(height).unwrap_or(u32::MAX);
    let smaller = averaged(&pixels, [info.width, info.height], [width, height], info.color_type.samples());
    let mut scaled = Vec::new();
    let mut encoder = Encoder::new(&mut scaled, width, height);
    encoder.set_color(info.color_type);
    encoder.set_depth(BitDepth::Eight);
    encoder.set_compression(Compression::Fast);
    let written = encoder.write_header().and_then(|mut writer| writer.write_image_data(&smaller));
    written.map_err(|error| odd(&error))?;
    Ok(scaled)
}

/// Returns a smaller picture, in which each pixel is the average of those that it covers. `samples`: bytes of a pixel.
fn averaged(pixels: &[u8], from: [u32; 2], to: [u32; 2], samples: usize) -> Vec<u8> {
    let span = |at: u32, axis: usize| {
        let edge = |at: u32| u64::from(at) * u64::from(from[axis]) / u64::from(to[axis]);
        let edge = |at| usize::try_from(edge(at)).unwrap_or(usize::MAX);
        edge(at)..edge(at + 1).max(edge(at) + 1)
    };
    let row_bytes = samples * usize::try_from(from[0]).unwrap_or(usize::MAX);
    let columns: Vec<_> = (0..to[0]).map(|column| span(column, 0)).collect();
    let mut scaled = Vec::new();
    for row in 0..to[1] {
        for columns in &columns {
            for sample in 0..samples {
                let covered = span(row, 1).flat_map(|y| columns.clone().map(move |x| y * row_bytes + x * samples));
                let (sum, count) = covered.fold((0, 0), |(sum, count), at| {
                    (sum + pixels.get(at + sample).copied().map_or(0, u64::from), count + 1)
                });
                scaled.push(u8::try_from(sum / count).unwrap_or(u8::MAX));
            }
        }
    }
    scaled
}
