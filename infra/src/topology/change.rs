//! Changes the layout of a running cluster. A zone keeps its addresses when other zones are added or removed.
//!
//! A zone's address slot selects its loopback addresses: slot 0 has `127.0.1.x`, slot 1 has `127.0.2.x`, and so on.
//! This module does no I/O, and does not decide the order in which nodes start, receive data or leave.

use std::collections::BTreeSet;

use super::{LocalSpec, layout};

fn lowest_free_slot(taken: &BTreeSet<usize>) -> usize {
    (0..taken.len()).find(|slot| !taken.contains(slot)).unwrap_or(taken.len())
}

impl LocalSpec {
    /// Returns the 0-based address slot of the zone at `index`.
    pub(super) fn address_slot(&self, index: usize) -> usize {
        let explicit = self.zones.get(index).and_then(|zone| self.places.get(&zone.name));
        explicit.map_or(index, |slot| usize::from(*slot))
    }

    fn address_slot_of(&self, zone: &str) -> Option<usize> {
        self.zones.iter().position(|one| one.name == zone).map(|index| self.address_slot(index))
    }

    fn set_address_slot(&mut self, index: usize, slot: usize) {
        let Some(zone) = self.zones.get(index) else { return };
        if slot != index {
            self.places.insert(zone.name.clone(), u8::try_from(slot).unwrap_or(u8::MAX));
        }
    }

    /// Adapts this draft to succeed `current`: existing zones keep their address slots, and new zones take free ones.
    #[must_use]
    pub fn after(mut self, current: &Self) -> Self {
        let mut taken: BTreeSet<usize> = (0..current.zones.len()).map(|index| current.address_slot(index)).collect();
        // `places` stores the address slots, which the loop reassigns.
        self.places.clear();
        for index in 0..self.zones.len() {
            let current_slot = current.address_slot_of(&self.zones[index].name);
            let slot = current_slot.unwrap_or_else(|| lowest_free_slot(&taken));
            taken.insert(slot);
            self.set_address_slot(index, slot);
        }
        self
    }

    /// Returns the transitional layout with the nodes of both drafts. `next` must come from [`LocalSpec::after`].
    /// Ports, engine and certificates are already those of `next`, while replicas and partitions stay as they are.
    #[must_use]
    pub fn with(&self, next: &Self) -> Self {
        let mut combined = Self {
            ports: next.ports,
            engine: next.engine,
            certificate_days: next.certificate_days,
            api_certificate: next.api_certificate.clone(),
            ..self.clone()
        };

        for (index, zone) in next.zones.iter().enumerate() {
            if let Some(existing_zone) = combined.zones.iter_mut().find(|other| other.name == zone.name) {
                existing_zone.nodes = existing_zone.nodes.max(zone.nodes);
                continue;
            }
            combined.zones.push(zone.clone());
            combined.set_address_slot(combined.zones.len() - 1, next.address_slot(index));
        }

        // Two layouts that each survive a zone loss may not do so when combined. That must not block the change.
        combined.accept_zone_outage = next.accept_zone_outage || !layout::survives_zone_loss(&combined);
        combined
    }
}
