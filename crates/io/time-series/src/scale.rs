//! Encodes numbers in two bytes, on a logarithmic scale from 10^-6 to 10^18 with an error of 0.06 %.

/// Code of a missing value.
const NONE: u16 = u16::MAX;

/// Smallest number above 0. Smaller ones are stored as 0.
const LEAST: f64 = 1e-6;

/// Logarithm of the ratio between successive numbers. 65,533 of them reach 10^18.
const RATIO_LN: f64 = 8.45e-4;

/// Encodes a value. Negative values are stored as missing.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it was brought within the bounds")]
pub(crate) fn pack(value: Option<f64>) -> u16 {
    match value {
        Some(value) if value >= LEAST => {
            let place = ((value / LEAST).ln() / RATIO_LN).round() + 1.0;
            place.clamp(1.0, f64::from(NONE - 1)) as u16
        }
        Some(value) if value >= 0.0 => 0,
        _ => NONE,
    }
}

/// Decodes a value.
pub(crate) fn unpack(packed: u16) -> Option<f64> {
    match packed {
        NONE => None,
        0 => Some(0.0),
        place => Some(LEAST * (f64::from(place - 1) * RATIO_LN).exp()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_has_a_small_relative_error_at_every_magnitude() {
        assert_eq!(unpack(pack(None)), None);
        assert_eq!(unpack(pack(Some(-1.0))), None);
        assert_eq!(unpack(pack(Some(f64::NAN))), None);
        assert_eq!(unpack(pack(Some(0.0))), Some(0.0));
        let mut value = 1e-6;
        while value < 9e17 {
            let back = unpack(pack(Some(value))).expect("a value");
            assert!((back / value - 1.0).abs() < 0.000_6, "{value} became {back}");
            value *= 1.7;
        }
        assert!(unpack(pack(Some(f64::MAX))).is_some_and(|most| most > 1e18));
    }
}
