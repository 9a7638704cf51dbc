//! Privileges of processes and users, and attacks by clients, guests and nodes.

mod compromised_node;
mod hostile_client;
mod hostile_guests;
mod privileges;
