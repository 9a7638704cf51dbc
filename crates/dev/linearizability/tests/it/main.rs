//! Tests the checker with histories that are known to be linearizable or not, and compares it with an exhaustive
//! search.

mod made;
mod small;
mod whole;
