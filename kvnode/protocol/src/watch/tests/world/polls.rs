//! The model's feed polls, and the delivery of confirmed records without a read.
//!
//! A page may stay in transit while other events happen, so its confirmations can be outdated when it arrives.

use rand::RngExt;

use super::{WatchWeakness, WatchWorld, WorldLayout, id};
use crate::key::Key;
use crate::watch::ObservedVersion;
use crate::watch::confirmation::{Confirmed, Required};
use crate::watch::feed::FeedPage;
use crate::watch::keys::KeyRead;
use crate::watch::polls::Poll;

/// A poll, and its page once the replica has replied.
pub(super) type PollInFlight = (Poll, Option<(FeedPage, Confirmed)>);

impl WatchWorld {
    pub(super) fn poll(&mut self) {
        let (number, index) = (self.random.random_range(0..2), self.random.random_range(0..self.replicas.len()));
        let in_flight = self.servers[number].pages.remove(&index);
        if self.reaches(number, index) {
            let begin =
                || Some((self.servers[number].follower.begin_poll(id(index), self.layout.can_filter(index))?, None));
            let Some((poll, reply)) = in_flight.or_else(begin) else { return };
            let (page, confirmed) = reply.unwrap_or_else(|| self.build_page(&poll, index));
            let keeps_waiting = poll.filter.is_some() && page.hints.is_empty() && self.random.random_bool(0.7);
            if keeps_waiting || self.random.random_bool(0.25) {
                self.servers[number].pages.insert(index, (poll, (!keeps_waiting).then_some((page, confirmed))));
                return;
            }
            let joined = || self.clients.iter().filter(|client| client.server == number && client.viewer.is_some());
            let is_watched =
                |key: &Key| self.layout == WorldLayout::Small || joined().any(|client| client.watches(key));
            let follower = &mut self.servers[number].follower;
            if follower.end_poll(&poll) || self.weakness == WatchWeakness::OutdatedFilter {
                follower.confirmed_page(&poll, (&page, confirmed), id(number), is_watched, self.now);
            }
        } else {
            self.servers[number].follower.sources.lost(id(index), self.now);
        }
        self.tick(number);
        self.publish(number);
    }

    fn build_page(&mut self, poll: &Poll, index: usize) -> (FeedPage, Confirmed) {
        let mut page = self.replicas[index].feed.filtered_page(poll.since, poll.filter.as_ref());
        // A real page can end before the entry of a newer write: it is full, or that write is only just durable.
        if self.random.random_bool(0.25) && page.skipped == 0 {
            page.hints.pop();
        }
        let confirmed =
            Confirmed::check(self.ring().number(), &page.hints, |hint| self.held(index, &hint.key) == hint.stamp);
        (page, confirmed)
    }

    /// Returns the version on the server's own replica or from another one's page, if that may replace the read.
    pub(super) fn confirmed_record(&self, server: usize, read: &KeyRead) -> Option<ObservedVersion> {
        let watchers = self.clients.iter().filter(|client| client.server == server && client.viewer.is_some());
        let caught_up =
            watchers.filter(|client| client.watches(&read.key)).map(|client| client.caught_up_at_poll).max();
        let after_poll = caught_up.filter(|_| self.weakness != WatchWeakness::StaleConfirmations).unwrap_or(0);
        // Replica 0 may leave the ring.
        let (local, holders) = (server + 1, self.holders(&read.key));
        let supplier = if holders.contains(&local) { local } else { holders[0] };
        let required = Required {
            supplier: id(supplier),
            after_poll,
            needs_quorum: self.weakness != WatchWeakness::ConfirmedByOne,
        };
        let stamp = self.servers[server].follower.confirmed_stamp(read, required)?;
        (supplier != local || self.held(local, &read.key) == stamp).then_some(ObservedVersion { stamp, ended: false })
    }

    pub(super) fn publish(&mut self, number: usize) {
        let server = &mut self.servers[number];
        let mut cursor = server.follower.cursor(0);
        if self.weakness == WatchWeakness::CursorAheadOfReads {
            let followed = (0..self.replicas.len()).filter_map(|index| server.follower.sources.followed(id(index)));
            cursor.positions = followed.collect();
        }
        server.published = Some(cursor);
    }
}
