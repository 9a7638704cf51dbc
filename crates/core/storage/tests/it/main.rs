//! Tests of image inspection and of the clean-up of layers.

mod fuzz;
mod inspect;
mod tidy;
