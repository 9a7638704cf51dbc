//! Periodically checks that the sockets of units still exist, because there is no notification when one is deleted.
//!
//! A deleted socket cannot get its name back, so the unit is restarted with a new one. Guests are not affected, because
//! they are not children of the daemons.

use acp_core_supervisor::Input;
use acp_wire_model::unit::UnitState;

use crate::{
    catalog::{OWN_GROUP, UnitName},
    prepare::place_socket,
    service::Service,
    template::Pass,
    unit::Unit,
};

impl Service {
    /// Restarts all units whose sockets were deleted.
    pub(crate) fn keep_reachable(&mut self) {
        let lost: Vec<(UnitName, Vec<String>)> = self
            .units
            .values()
            .filter(|unit| unit.machine.state() == UnitState::Ready)
            .map(|unit| (unit.name.clone(), self.lost_sockets(unit)))
            .filter(|(_name, sockets)| !sockets.is_empty())
            .collect();
        for (name, sockets) in lost {
            tracing::error!(unit = %name, ?sockets, "the sockets of a unit were deleted; restarting it with new ones");
            if let Some(unit) = self.units.get_mut(&name) {
                unit.listeners.retain(|socket, _listener| !sockets.contains(socket));
            }
            self.feed(&name, Input::Restart);
        }
    }

    fn lost_sockets(&self, unit: &Unit) -> Vec<String> {
        let listening = unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Listen);
        let is_lost = |socket: &&crate::template::Socket| {
            let place = place_socket(&self.site, unit.account, unit.name.instance.as_deref(), socket);
            place.is_ok_and(|(path, _ownership)| !path.exists())
        };
        listening.filter(is_lost).map(|socket| socket.name.clone()).collect()
    }

    /// Returns whether the framework's own socket still exists.
    pub(crate) fn is_reachable(&self) -> bool {
        self.site.paths.run.join(format!("{OWN_GROUP}.sock")).exists()
    }
}
