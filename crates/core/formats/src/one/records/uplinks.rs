//! Records of uplinks. Format 1 has one file for each network and one for the cards; format 2 has one for all.

use serde_json::{Value, json};

use super::{Host, parse};
use crate::MigrationError;

/// Paths of the old directory, of the old file with the cards, and of the new file.
pub const UPLINKS: [&str; 3] = ["network/uplinks", "network/uplinks.cards", "network/uplinks.json"];

/// Returns the new file, given the path and the content of each old one. Records of an earlier boot have ended with their links, and so has a failed attempt, which is repeated.
///
/// # Errors
/// If a file is damaged. If format 1 has moved addresses of the host to a bridge, or has created a bond, during this boot. systemd-networkd does both
/// now, and knows nothing about these. Format 1 has not changed the host's files, so a reboot undoes it.
pub fn uplinks(files: &[(String, Vec<u8>)], host: Host<'_>) -> Result<Value, MigrationError> {
    let [_directory, cards, _new] = UPLINKS;
    let mut new = json!({"version": 1, "networks": {}, "cards": {}});
    for (path, content) in files {
        let mut record = parse(path, content)?;
        if path == cards {
            new["cards"] = record.remove("cards").unwrap_or_else(|| json!({}));
            continue;
        }
        let record = Value::Object(record);
        let text = |field: &str| record[field].as_str().unwrap_or_default();
        let is_of_this_boot = text("epoch").split('/').next() == Some(host.boot_id);
        if !is_of_this_boot || !matches!(text("stage"), "moving" | "attached") {
            continue;
        }
        let has = |field: &str| record[field].as_array().is_some_and(|list| !list.is_empty());
        if has("addresses") || has("routes") || text("link").contains('+') {
            return Err(MigrationError {
                what: format!("the uplink {}", text("link")),
                reason: "the old version has set it up on this host; reboot the host, and the node continues"
                    .to_owned(),
            });
        }
        new["networks"][text("network")] = json!({"link": text("link"), "has_host_bridge": false, "rolled_back": null});
    }
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::{super::tests::HOST, *};

    fn convert(link: &str, addresses: &[&str], boot: &str) -> Result<Value, MigrationError> {
        let record = json!({
            "network": "lan", "link": link, "stage": "attached", "addresses": addresses, "routes": [],
            "epoch": format!("{boot}/4026531840"),
        });
        let cards = json!({"cards": {"eth1": "02:00:00:00:00:01"}});
        let files = [("network/uplinks/lan.json", record), ("network/uplinks.cards", cards)];
        uplinks(&files.map(|(path, content)| (path.to_owned(), content.to_string().into_bytes())), HOST)
    }

    #[test]
    fn cards_and_plain_ports_are_kept() {
        let new = convert("eth1", &[], HOST.boot_id).expect("a plain port");
        assert_eq!([&new["networks"]["lan"]["link"], &new["cards"]["eth1"]], ["eth1", "02:00:00:00:00:01"]);
    }

    #[test]
    fn moved_addresses_and_bonds_need_a_reboot() {
        for (link, addresses) in [("eth1", &["address"][..]), ("eth1+eth2", &[])] {
            assert!(convert(link, addresses, HOST.boot_id).expect_err(link).reason.contains("reboot the host"));
            assert_eq!(convert(link, addresses, "earlier").expect(link)["networks"], json!({}));
        }
    }
}
