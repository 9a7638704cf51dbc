//! The parts of this feature that others use.

export { ruleWords, summary } from "./firewall";
