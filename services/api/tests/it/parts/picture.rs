//! Tests the scaling of screenshots.

use std::io::Cursor;

use acp_api::parts::scaled;
use png::{ColorType, Decoder, Encoder};

fn picture(width: u32, height: u32, pixels: &[u8]) -> Vec<u8> {
    let mut png = Vec::new();
    let mut encoder = Encoder::new(&mut png, width, height);
    encoder.set_color(ColorType::Rgb);
    encoder.write_header().and_then(|mut writer| writer.write_image_data(pixels)).expect("written to memory");
    png
}

fn pixels(png: &[u8]) -> Vec<u8> {
    let mut reader = Decoder::new(Cursor::new(png)).read_info().expect("a picture");
    let mut pixels = vec![0; reader.output_buffer_size().expect("it is small")];
    reader.next_frame(&mut pixels).expect("whole");
    pixels
}

#[test]
fn a_pixel_is_the_average_of_those_that_it_covers() {
    let wide = picture(4, 2, &[[0; 3], [100; 3], [200; 3], [40; 3], [0; 3], [100; 3], [200; 3], [40; 3]].concat());
    assert_eq!(pixels(&scaled(wide.clone(), 2).expect("it is a picture")), [[50; 3], [120; 3]].concat());
    assert_eq!(scaled(wide.clone(), 4), Ok(wide), "it is narrow enough");
    assert!(scaled(b"no picture".to_vec(), 2).is_err());
}
