//! The parts of this feature that others use.

export { sameDigits } from "./fingerprint";
export { Joining } from "./Joining";
export { SignIn } from "./SignIn";
