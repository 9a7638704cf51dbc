//! Networks of guests, and their connection to the host and the site.

mod bonds;
mod encryption;
mod firewall;
mod lan;
mod overlay;
mod switch;
mod uplinks;
