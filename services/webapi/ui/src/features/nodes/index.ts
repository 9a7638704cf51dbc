//! The parts of this feature that others use.

