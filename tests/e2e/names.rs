//! DNS and ingresses.

mod ingress;
mod zones;
