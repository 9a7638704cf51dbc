//! Tests of image inspection, of the clean-up of layers, and of mirrors.

mod fuzz;
mod inspect;
mod mirror;
mod tidy;
